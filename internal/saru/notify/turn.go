package notify

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// turnLook is how often a director asks whether another still runs the resources.
const turnLook = 200 * time.Millisecond

// Claims reports whether this director runs resources, or is about to start them.
func (n *Notifier) Claims() bool { return n.claims.Load() }

// setClaim also gossips the claim, for the time when this director answers no questions.
func (n *Notifier) setClaim(on bool) {
	n.claims.Store(on)
	n.cluster.SetResources(on)
}

// awaitTurn returns true once this director alone claims the resources. It gives up when
// the role or the settings change.
//
// A director claims first and asks afterwards, so of two at least one sees the other. A
// director that lives but does not answer gets one timeout.
func (g *group) awaitTurn(ctx context.Context) bool {
	for since := time.Now(); !g.outdated(); time.Sleep(turnLook) {
		g.claims.Store(true)
		claimants, silent := g.cluster.Claimants(ctx)
		overdue := time.Since(since) > g.config().Timeout
		if len(claimants) == 0 && (len(silent) == 0 || overdue) {
			if len(silent) > 0 {
				g.log.Warn("notify: starting the resources, though some directors did not say whether they run them", "directors", silent)
			}
			g.setClaim(true)
			return true
		}
		g.claims.Store(g.touched > 0)
		if slices.Sort(claimants); overdue {
			g.setFault("resources", fmt.Errorf("waiting for %s to stop them; see 'saru status %s'", strings.Join(claimants, " and "), claimants[0]))
		}
	}
	return false
}
