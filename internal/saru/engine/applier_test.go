package engine

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"saru/internal/desired"
	"saru/internal/saru/settings"
	"saru/partition"
	"saru/test/fixture/sarutest"
)

// settling is a Filter that takes everything and notes what settles.
type settling struct {
	Filter
	at map[time.Duration]partition.Set
}

func (s *settling) Apply(_, _ partition.Set) error { return nil }

func (s *settling) SuppressResets(b *partition.Set, d time.Duration) error {
	s.at[d] = *b
	return nil
}

// What a living director gives may be unknown here for as long as that one
// lingers; of a dead one's buckets only its last news is still to come. What is
// given away lingers here, and its new connections are unknown here until it is
// let go.
func TestUnknownConnectionsSettle(t *testing.T) {
	set := func(lo, hi int) partition.Set {
		return partition.FullSet(hi + 1).Minus(partition.FullSet(lo))
	}
	f := &settling{}
	a := newApplier(slog.New(slog.DiscardHandler), f, true, feedback{})
	for _, step := range []struct {
		what                     string
		ask                      applyRequest
		moved, dead, given, gone partition.Set
	}{
		{what: "a dead director's", ask: applyRequest{set(0, 9), set(0, 9), set(0, 9)}, dead: set(0, 9)},
		{what: "ready to take a living one's", ask: applyRequest{set(0, 9), set(0, 19), partition.Set{}}, moved: set(10, 19)},
		{what: "taken, and a dead one's", ask: applyRequest{set(0, 29), set(0, 29), set(10, 29)}, moved: set(10, 19), dead: set(20, 29)},
		{what: "given away", ask: applyRequest{set(0, 4), set(0, 29), partition.Set{}}, given: set(5, 29)},
		{what: "one is taken back", ask: applyRequest{set(0, 5), set(0, 29), set(5, 5)}, moved: set(5, 5)},
		{what: "let go", ask: applyRequest{set(0, 4), set(0, 4), partition.Set{}}, gone: set(6, 29)},
		{what: "closed", ask: applyRequest{}},
	} {
		f.at = map[time.Duration]partition.Set{}
		if _, err := a.change(step.ask); err != nil {
			t.Fatal(step.what, err)
		}
		a.unsettle()
		for d, want := range map[time.Duration]partition.Set{settings.ResetDelayAfterMove: step.moved, settleFor: step.dead, givenFor: step.given, 0: step.gone} {
			if f.at[d] != want {
				t.Errorf("%s: %v are silenced for %v, want %v", step.what, f.at[d], d, want)
			}
		}
	}
}

// refusing is a Filter that changes nothing.
type refusing struct {
	sarutest.NoKernel
	applied, verified, reset int
}

var errNoMemory = errors.New("cannot allocate memory")

func (r *refusing) Apply(_, _ partition.Set) error { r.applied++; return errNoMemory }

func (r *refusing) Verify() (bool, error) { r.verified++; return false, errNoMemory }

func (r *refusing) Reset() error { r.reset++; return nil }

// What the kernel refuses is tried again with each heartbeat, and logged once.
// That the table cannot be read is no sign that somebody changed it.
func TestKernelRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		e, r := newPair(t).engines[0], &refusing{}
		e.filter, e.applier = r, newApplier(slog.New(slog.NewTextHandler(&log, nil)), r, false, e.feedback())
		go e.applier.Run(t.Context())
		running(t, e)
		time.Sleep(10*time.Second + e.interval/2)
		synctest.Wait()
		if beats := int(10 * time.Second / e.interval); r.applied < beats/2 || r.applied > beats {
			t.Errorf("tried %d times in %d heartbeats", r.applied, beats)
		}
		for range 5 {
			if _, err := desired.Reconcile(&Table{t.Context(), e.applier, "saru"}); !errors.Is(err, errNoMemory) {
				t.Errorf("a look at the table: %v", err)
			}
		}
		if r.verified < 5 || r.reset > 0 {
			t.Errorf("looked at the table %d times, and replaced it %d times", r.verified, r.reset)
		}
		if lines := strings.Count(log.String(), "\n"); lines != 2 {
			t.Errorf("%d lines in the log, want one for each that is refused:\n%s", lines, log.String())
		}
	})
}

// busy is a Filter whose Prepare and Verify last until done is closed.
type busy struct {
	sarutest.NoKernel
	done <-chan struct{}
	open partition.Set
}

func (b *busy) Prepare(_, _ partition.Plan) error { <-b.done; return nil }

func (b *busy) Verify() (bool, error) { <-b.done; return true, nil }

func (b *busy) Apply(open, _ partition.Set) error { b.open = open; return nil }

// A director takes buckets while it loads a division and verifies its table.
func TestTakeoverBesideSlowWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, b := newPair(t).engines[0], &busy{done: t.Context().Done()}
		e.filter, e.applier = b, newApplier(slog.New(slog.DiscardHandler), b, false, e.feedback())
		go e.applier.Run(t.Context())
		go e.Prepare(t.Context(), partition.Plan{}, partition.Plan{})
		go e.Table(t.Context(), "saru").Found()
		synctest.Wait()
		running(t, e)
		time.Sleep(10 * time.Second)
		synctest.Wait()
		if b.open.Empty() {
			t.Error("no bucket was opened")
		}
	})
}
