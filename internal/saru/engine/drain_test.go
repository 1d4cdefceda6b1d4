package engine

import (
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"saru/membership"
	"saru/partition"
	"saru/test/fixture/sarutest"
)

// slowly is a Filter whose changes take a while, during which something happens.
type slowly struct {
	sarutest.NoKernel
	meanwhile func()
}

func (s *slowly) Apply(_, _ partition.Set) error {
	s.meanwhile()
	time.Sleep(300 * time.Millisecond)
	return nil
}

// A director that has to close during its drain still drains, and so it does
// while the one that takes the share has to close.
func TestClosedDuringADrain(t *testing.T) {
	for _, closes := range []string{"a", "b"} {
		t.Run(closes, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { closedDuringADrain(t, closes) })
		})
	}
}

func closedDuringADrain(t *testing.T, closes string) {
	p := newPair(t)
	e, k := p.engines[0], &slowly{meanwhile: func() {}}
	e.filter, e.applier = k, newApplier(slog.New(slog.DiscardHandler), k, false, e.feedback())
	go e.applier.Run(t.Context())
	for _, e := range p.engines {
		running(t, e)
	}
	share := func() (n int) {
		if err := e.ask(t.Context(), func(now time.Duration) { s := e.core.Snapshot(now); n = s.Open.Len() }); err != nil {
			t.Fatal(err)
		}
		return n
	}
	for end := time.Now().Add(time.Minute); share() != 128; time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%d buckets are open, want half of 256", share())
		}
	}
	k.meanwhile = sync.OnceFunc(func() {
		for _, e := range p.engines {
			if e.config.Node == closes {
				e.postNow(func(now time.Duration) { e.core.Fence(now) })
			}
		}
	})
	if err := e.Drain(t.Context(), nil); err != nil {
		t.Error(err)
	}
	if err := e.ask(t.Context(), func(now time.Duration) {
		if s := e.core.Snapshot(now); !e.core.Draining() || !s.Open.Empty() || s.State == membership.Ready {
			t.Errorf("after the drain: %+v", s)
		}
	}); err != nil {
		t.Error(err)
	}
}
