package syncd

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/internal/task"
	"saru/ipvs/usersync"
)

// A lateTable has entries that came after the dump had passed their place.
type lateTable struct{ fakeTable }

func (lateTable) Dump(usersync.Filter, func(*usersync.Record) error) error { return nil }

// What a dump missed is looked at again before the peers hear that it is gone,
// calls too, which the kernel finds by their persistence engine's data only.
func TestWhatADumpMissedIsNotGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, _ := twoNodes(t, 108)
		call := template("10.1.0.9", realA)
		call.PEName, call.PEData = "sip", []byte("call 1")
		k := lateTable{fakeTable{}}
		for _, c := range []conntable.Connection{call, tcp(1, established, 900*time.Second)} {
			r := a.told(usersync.KindNew, c)
			a.Heard(r)
			k.put(a.told(usersync.KindNone, c))
		}
		time.Sleep(time.Second)
		if out, err := a.reconcile(k, false); err != nil || out.Gone != 0 || out.News != 0 {
			t.Errorf("%+v, %v", out, err)
		}
		clear(k.fakeTable)
		if out, err := a.reconcile(k, false); err != nil || out.Gone != 2 {
			t.Errorf("both are gone now: %+v, %v", out, err)
		}
	})
}

// A slowMirror takes a second for each comparison.
type slowMirror struct {
	Mirror
	dumps int
}

func (m *slowMirror) reconcile(dumper, bool) (Reconciled, error) {
	m.dumps++
	time.Sleep(time.Second)
	return Reconciled{}, nil
}

// A machine that is too busy to hear all events is not kept busy by comparing
// its table all the time.
func TestComparisonsRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &slowMirror{}
		k := &moduleKernel{log: slog.New(slog.DiscardHandler), mirror: m, lost: make(chan error, 1)}
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		go func() {
			for task.Pause(ctx, 10*time.Millisecond) {
				k.lose(errors.New("busy"))
			}
		}()
		k.repair(ctx, nil, false)
		if m.dumps < 20 || m.dumps > 31 {
			t.Errorf("%d comparisons of a second within 5 minutes of losses, want one in 10 s", m.dumps)
		}
	})
}
