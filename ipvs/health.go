package ipvs

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/task"
)

const (
	// beatSilenceLimit is how long no heartbeat may come back before the capture
	// counts as degraded.
	beatSilenceLimit = 3 * time.Second
	// injectLead is how long before its ping an entry is injected.
	injectLead = time.Second
	// healthInterval is how often the tap checks its health.
	healthInterval = time.Second
)

// watchHealth checks the heartbeat and tunes the refresh period. Unlike runHeartbeat, it may
// block on the kernel's locks.
func (t *Tap) watchHealth(ctx context.Context) {
	tick := time.NewTicker(healthInterval)
	defer tick.Stop()
	t.beatsDueSince = time.Now()
	tuned := time.Time{}
	for {
		var now time.Time
		select {
		case <-ctx.Done():
			return
		case now = <-tick.C:
		}
		t.updateHealth(t.beats.takeError())
		if t.cfg.RefreshPeriod == 0 && now.Sub(tuned) >= tuneInterval {
			t.beats.noteError(t.tuneRefreshPeriod())
			tuned = now
		}
	}
}

// updateHealth decides whether capture works. beatErr is the heartbeat's first error since the
// last call.
func (t *Tap) updateHealth(beatErr error) {
	reason, last := t.unrestorable(), t.LastBeat()
	if time.Since(last) >= healthInterval/2 && !t.chooseBeatFamily() {
		t.beatsDueSince = time.Now()
	}
	if t.beatsDueSince.After(last) {
		last = t.beatsDueSince
	}
	silent, stuck := time.Since(last), t.injector.stuckReason.Load()
	switch {
	case reason != "":
	case beatErr != nil:
		reason = firstLine(beatErr)
	case stuck != nil:
		reason = *stuck
	case silent >= beatSilenceLimit:
		from, to := beatNet, beatAddr
		if t.beats.useIPv6.Load() {
			from, to = beatNet6, beatAddr6
		}
		reason = fmt.Sprintf("for %d s no heartbeat from %v to %v came back; does a firewall drop them or the injected records on lo, or is %s down?",
			int(silent.Seconds()), from, to, t.cfg.Interface)
	}
	t.setProblem(reason)
	if reason != "" {
		t.markReady()
	}
}

// chooseBeatFamily moves the heartbeat to an address family that has a virtual service. IPVS
// sees a family's packets only while it has one (ip_vs_ctl.c, ip_vs_add_service). It
// reports whether heartbeats were due until now.
func (t *Tap) chooseBeatFamily() (due bool) {
	services, err := t.client.Services()
	if err != nil {
		return true
	}
	if len(services) == 0 {
		t.markReady()
		return false
	}
	six := !slices.ContainsFunc(services, func(s Service) bool { return s.Family == unix.AF_INET })
	return t.beats.useIPv6.Swap(six) == six
}

// firstLine returns the first of joined errors. The others usually repeat it.
func firstLine(err error) string {
	line, _, _ := strings.Cut(err.Error(), "\n")
	return line
}

// setProblem records why capture is degraded. An empty reason means that it works.
func (t *Tap) setProblem(reason string) {
	old := t.problem.Load()
	switch {
	case reason == "" && old != nil:
		t.problem.Store(nil)
		t.log.Info("capture works again", "was", *old)
	case reason != "":
		t.problem.Store(&reason)
		if old == nil {
			t.log.Warn("capture degraded", "reason", reason)
		}
	}
}

// injectCheckInterval is how often a tap without a heartbeat checks that messages reach the
// backup thread.
const injectCheckInterval = 2 * time.Second

// watchInjection keeps Healthy and Lost up to date until ctx ends, in place of the heartbeat.
func (t *Tap) watchInjection(ctx context.Context) {
	t.markReady()
	for {
		err := t.injector.settle(ctx)
		reason := t.unrestorable()
		if reason == "" && err != nil && ctx.Err() == nil {
			reason = firstLine(err)
		}
		t.setProblem(reason)
		if !task.Pause(ctx, injectCheckInterval) {
			return
		}
	}
}

// finishInjection lets the backup thread read its queue before it is stopped.
func (t *Tap) finishInjection() {
	if err := t.injector.settle(context.Background()); err != nil {
		t.log.Debug("the last injections may be lost", "err", err)
	}
}
