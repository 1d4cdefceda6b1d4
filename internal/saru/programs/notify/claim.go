package notify

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// The pause between two looks at the other directors' claims doubles from minClaimPollInterval to
// maxClaimPollInterval. Their answers usually come with the next heartbeat.
const minClaimPollInterval, maxClaimPollInterval = 10 * time.Millisecond, 200 * time.Millisecond

// maxQuietClaimWait is when a wait for another director's resources becomes a fault, even with a
// longer notify.timeout. Clients miss the resources meanwhile.
const maxQuietClaimWait = 30 * time.Second

// ClaimsResources reports whether this director runs resources, or is about to start them.
func (n *Notifier) ClaimsResources() bool { return n.claimsResources.Load() }

// setClaimsResources records and announces whether this director runs the resources.
func (n *Notifier) setClaimsResources(on bool) {
	n.claimsResources.Store(on)
	n.cluster.SetResourceClaim(on)
	n.cluster.SetResourcesRunning(on)
}

// waitUntilSoleClaimant returns true once no other director runs or is starting the
// resources. It gives up when the role or the settings change.
//
// A director announces its own claim first and looks at the others' afterwards. So if two do that
// at once, at least one sees the other's claim, and the one that loses its role withdraws. A
// director that is alive but does not answer is waited for until notify.timeout has passed.
func (g *resourceGroup) waitUntilSoleClaimant(ctx context.Context) bool {
	g.claimsResources.Store(true)
	g.cluster.SetResourceClaim(true)
	since := time.Now()
	for pause := minClaimPollInterval; !g.hasPendingRoleOrReload(); pause = min(2*pause, maxClaimPollInterval) {
		claimants, silent := g.cluster.FindResourceClaimants(ctx)
		overdue := time.Since(since) > g.config().Timeout
		if len(claimants) == 0 && (len(silent) == 0 || overdue) {
			if len(silent) > 0 {
				g.log.Warn("notify: starting the resources, though some directors did not say whether they run them", "directors", silent)
			}
			g.setClaimsResources(true)
			return true
		}
		if len(claimants) == 0 {
			claimants = silent
		}
		slices.Sort(claimants)
		if overdue || time.Since(since) > maxQuietClaimWait {
			g.setFault("resources", waitError{fmt.Errorf("waiting for %s to stop them; see 'saru status %s'", strings.Join(claimants, " and "), claimants[0])})
		}
		time.Sleep(pause)
	}
	return false
}
