package source

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"saru/ipvs"
	"saru/ipvs/usersync"
)

// A barrier waits for a whole comparison that began after the loss, and does not wait for
// the pause between two comparisons.
func TestAwaitRepairWaitsForDumpStartedAfterLastLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newEventFeed(slog.New(slog.DiscardHandler), &slowMirror{})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go f.runRepair(ctx, nil)
		await := func(what string, unreported bool, want time.Duration) {
			t.Helper()
			start := time.Now()
			must(t, f.awaitRepair(ctx, nil, func() bool { return unreported }))
			if took := time.Since(start); took < want || took > want+3*repairPollInterval || !f.isRepaired() {
				t.Errorf("%s: waited %v, want %v; repaired: %v", what, took, want, f.isRepaired())
			}
		}
		await("no loss", false, 0)

		f.noteLostEvents(errors.New("first"))
		time.Sleep(500 * time.Millisecond)
		if f.isRepaired() {
			t.Error("repaired while the comparison still runs")
		}
		f.noteLostEvents(errors.New("second"))
		await("a loss during a comparison", false, 1500*time.Millisecond)

		await("a loss that the source has yet to report", true, time.Second)
	})
}

func TestInjectedEntryIsListedWithItsStatesTimeout(t *testing.T) {
	timeouts := ipvs.Timeouts{TCP: 2 * time.Hour}
	for packets, want := range map[uint32]time.Duration{0: 2 * time.Hour, 1: 10 * time.Minute} {
		var e Entry
		r := usersync.Record{Connection: tcp(1, established, 10*time.Minute), Packets: packets, Remaining: time.Minute}
		if !e.fillFromRecord(&r, timeouts) || e.Timeout != want {
			t.Errorf("after %d packets the timeout is %v, want %v", packets, e.Timeout, want)
		}
	}
}
