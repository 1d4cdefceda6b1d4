package ipvs

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/base/task"
)

const (
	// beatSilenceLimit is how long the kernel may report no tap beat before capture counts as
	// degraded.
	beatSilenceLimit = 3 * time.Second
	// beatInjectLeadTime is how long a tap beat's entry is in the kernel before a packet is
	// sent on it.
	beatInjectLeadTime = time.Second
	// healthCheckInterval is how often the tap checks its health.
	healthCheckInterval = time.Second
)

// watchHealth checks every second that tap beats come back, and keeps the kernel's refresh
// period matched to its timeouts. Unlike runBeats, it may block on the kernel's locks.
func (t *Tap) watchHealth(ctx context.Context) {
	tick := time.NewTicker(healthCheckInterval)
	defer tick.Stop()
	t.beatsExpectedSince = time.Now()
	tuned := time.Time{}
	for {
		var now time.Time
		select {
		case <-ctx.Done():
			return
		case now = <-tick.C:
		}
		t.updateHealth(t.beats.takeError())
		if t.cfg.RefreshPeriod == 0 && now.Sub(tuned) >= refreshTuneInterval {
			t.beats.noteError(t.tuneRefreshPeriod())
			tuned = now
		}
	}
}

// updateHealth decides whether capture works, and so what Healthy returns. beatErr is the
// first error in making tap beats since the last call.
func (t *Tap) updateHealth(beatErr error) {
	reason, last := t.describeBrokenState(), t.LastBeat()
	if time.Since(last) >= healthCheckInterval/2 && !t.chooseBeatFamily() {
		t.beatsExpectedSince = time.Now()
	}
	if t.beatsExpectedSince.After(last) {
		last = t.beatsExpectedSince
	}
	silent, stuck := time.Since(last), t.injector.stuckReason.Load()
	switch {
	case reason != "":
	case beatErr != nil:
		reason = firstLine(beatErr)
	case stuck != nil:
		reason = *stuck
	case silent >= beatSilenceLimit:
		from, to := beatClientNet, beatVirtualAddr
		if t.beats.useIPv6.Load() {
			from, to = beatClientNet6, beatVirtualAddr6
		}
		reason = fmt.Sprintf("for %d s no heartbeat from %v to %v came back; does a firewall drop them or the injected records on lo, or is %s down?",
			int(silent.Seconds()), from, to, t.cfg.Interface)
	}
	t.setDegradedReason(reason)
	if reason != "" {
		t.markReady()
	}
}

// chooseBeatFamily moves the tap beats to an address family that has a virtual service. IPVS
// sees a family's packets only while it has one (ip_vs_ctl.c, ip_vs_add_service). It reports
// whether beats should have come back until now, which is not so without services or in the
// wrong family.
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

// setDegradedReason records why capture is degraded. An empty reason means that it works.
func (t *Tap) setDegradedReason(reason string) {
	old := t.degradedReason.Load()
	switch {
	case reason == "" && old != nil:
		t.degradedReason.Store(nil)
		t.log.Info("capture works again", "was", *old)
	case reason != "":
		t.degradedReason.Store(&reason)
		if old == nil {
			t.log.Warn("capture degraded", "reason", reason)
		}
	}
}

// injectCheckInterval is how often a tap that only injects checks that its messages reach the
// backup thread.
const injectCheckInterval = 2 * time.Second

// watchInjection checks that messages reach the backup thread, and so keeps Healthy and Lost
// up to date until ctx ends. It is for a Tap that only injects, and has no tap beats.
func (t *Tap) watchInjection(ctx context.Context) {
	t.markReady()
	for {
		err := t.checkInjection(ctx)
		reason := t.describeBrokenState()
		if reason == "" && err != nil && ctx.Err() == nil {
			reason = firstLine(err)
		}
		t.setDegradedReason(reason)
		if !task.Pause(ctx, injectCheckInterval) {
			return
		}
	}
}

// checkInjection waits until a message has reached the backup thread. If none arrives, a rule for
// QoS may have overwritten the priority by which the guard knows our messages. So checkInjection
// then tries again with the form of the guard that needs no priority, and keeps that.
func (t *Tap) checkInjection(ctx context.Context) error {
	err := t.injector.waitUntilProcessed(ctx)
	if err == nil || !t.injector.isBlockedOnLoopback() {
		return err
	}
	if moved, moveErr := t.guard.moveToOutput(); !moved || moveErr != nil {
		return err
	}
	t.log.Info("injected records did not arrive over lo; the nftables guard now judges by user instead of priority")
	return t.injector.waitUntilProcessed(ctx)
}

// finishInjection lets the backup thread read its queue before it is stopped.
func (t *Tap) finishInjection() {
	if err := t.injector.waitUntilProcessed(context.Background()); err != nil {
		t.log.Debug("the last injections may be lost", "err", err)
	}
}
