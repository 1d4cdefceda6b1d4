package engine

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"testing"
	"time"

	"saru/internal/saru/settings"
	"saru/internal/saru/transport"
	"saru/membership"
	"saru/test/fixture/sarutest"
)

// A pair is two engines that hear each other over the loopback interface. The
// test does their turns.
type pair struct {
	engines [2]*Engine
	kernels [2]sarutest.NoKernel
}

func newPair(t testing.TB) *pair {
	t.Helper()
	keys := sarutest.Keys(t)
	p := &pair{}
	for i := range p.engines {
		s := &settings.Share{
			Cluster: "test", Node: string(rune('a' + i)), Keys: keys, Weight: 100, ID: 1, Buckets: 256, Lease: time.Second,
			Bind: netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 83, byte(1 + i)}), 17946),
			Join: []netip.AddrPort{netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 83, byte(2 - i)}), 17946)},
		}
		udp, err := transport.OpenUDP(s.Bind, keys)
		if err != nil {
			t.Fatal(err)
		}
		e, err := newEngine(slog.New(slog.DiscardHandler), s, context.Background(), &p.kernels[i], []*transport.Path{udp})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { e.Close(); udp.Close() })
		e.core.SetGate(0, true, true)
		p.engines[i] = e
	}
	return p
}

// beat has both engines tick, and answer until nothing is left to say.
func (p *pair) beat() {
	for _, e := range p.engines {
		e.nextTick = 0
		e.turn()
	}
	for range 3 {
		for _, e := range p.engines {
			e.nextTick = time.Hour
			e.turn()
		}
	}
}

// serving beats until both have granted each other's share.
func (p *pair) serving(t testing.TB) {
	t.Helper()
	for deadline := time.Now().Add(20 * time.Second); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		p.beat()
		if p.kernels[0].Confirmed > 10 && p.kernels[1].Confirmed > 10 {
			return
		}
	}
	t.Fatalf("two engines do not get on: %+v, %+v", p.engines[0].core.Snapshot(0), p.engines[1].core.Snapshot(0))
}

// The path of every heartbeat allocates nothing: armed, sealed, sent, received,
// opened, granted, answered, confirmed.
func TestHeartbeatsDoNotAllocate(t *testing.T) {
	if raceDetector {
		t.Skip("the race detector allocates")
	}
	p := newPair(t)
	p.serving(t)
	before := p.kernels
	const beats = 100
	allocs := testing.AllocsPerRun(beats, p.beat)
	if allocs != 0 {
		t.Errorf("%v allocations a beat", allocs)
	}
	for i := range p.kernels {
		if armed, confirmed := p.kernels[i].Armed-before[i].Armed, p.kernels[i].Confirmed-before[i].Confirmed; armed < beats || confirmed < beats/2 {
			t.Errorf("%d beats armed and %d confirmed of %d: the test proves nothing", armed, confirmed, beats)
		}
	}
}

// One tick of two directors and all it makes them say: 2 heartbeats, 2 answers.
func BenchmarkHeartbeat(b *testing.B) {
	p := newPair(b)
	p.serving(b)
	b.ReportAllocs()
	for b.Loop() {
		p.beat()
	}
}

// running does an engine's turns until the test ends.
func running(t *testing.T, e *Engine) {
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for {
			select {
			case <-stop:
				return
			case <-time.After(5 * time.Millisecond):
				e.turn()
			}
		}
	}()
	t.Cleanup(func() { close(stop); <-done })
}

func TestBarriersNameTheRemainingDirectors(t *testing.T) {
	p := newPair(t)
	p.serving(t)
	for peer, want := range map[string][]string{"b": nil, "c": {"b"}} {
		if got := p.engines[0].directorsBut(membership.ID(peer)); !slices.Equal(got, want) {
			t.Errorf("beside %s: %q, want %q", peer, got, want)
		}
	}
}

// Gossip learns of a silent peer while that peer still counts as heard.
func TestSilentPeerIsNotPunctual(t *testing.T) {
	p := newPair(t)
	e, punctual := p.engines[0], 0
	e.onPunctual = func(peers int) { punctual = peers }
	p.serving(t)
	if punctual != 1 {
		t.Fatalf("%d punctual peers, want 1", punctual)
	}
	for range 3 {
		e.start, e.nextTick = e.start.Add(-e.interval/2), 0
		e.turn()
	}
	if peer := e.core.Snapshot(e.now()).Members[1]; punctual != 0 || !peer.Heard {
		t.Errorf("after three ticks: %d punctual peers, and %+v", punctual, peer)
	}
}
