package engine

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"testing"
	"time"

	"saru/internal/saru/lease/transport"
	"saru/internal/saru/settings"
	"saru/membership"
	"saru/test/lib/fixture/sarutest"
	"saru/test/lib/fixture/sealtest"
	"saru/test/lib/need"
)

// An enginePair is two engines that hear each other over the loopback interface. The test
// takes their turns.
type enginePair struct {
	engines [2]*Engine
	filters [2]sarutest.StubFilter
}

func newEnginePair(t testing.TB) *enginePair {
	t.Helper()
	keys := sarutest.Keys(t)
	p := &enginePair{}
	for i := range p.engines {
		s := &settings.Share{
			ClusterName: "test", NodeName: string(rune('a' + i)), Keys: keys, Weight: 100, ID: 1, BucketCount: 256, Lease: time.Second,
			BindAddr:  netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 83, byte(1 + i)}), 17946),
			JoinAddrs: []netip.AddrPort{netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 83, byte(2 - i)}), 17946)},
		}
		udp, err := transport.OpenUDP(s.BindAddr, keys)
		if err != nil {
			t.Fatal(err)
		}
		e, err := newEngine(slog.New(slog.DiscardHandler), s, context.Background(), &p.filters[i], []*transport.Path{udp}, nil)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { e.Close(); udp.Close() })
		e.core.SetGate(0, true, true)
		p.engines[i] = e
	}
	return p
}

// exchangeHeartbeats makes both engines tick, and lets them answer each other.
func (p *enginePair) exchangeHeartbeats() {
	for _, e := range p.engines {
		e.nextTickAt = 0
		e.takeTurn()
	}
	for range 3 {
		for _, e := range p.engines {
			e.nextTickAt = time.Hour
			e.takeTurn()
		}
	}
}

// awaitServing exchanges heartbeats until each engine has granted the other's share.
func (p *enginePair) awaitServing(t testing.TB) {
	t.Helper()
	for deadline := time.Now().Add(20 * time.Second); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		p.exchangeHeartbeats()
		if p.filters[0].Confirmed > 10 && p.filters[1].Confirmed > 10 {
			return
		}
	}
	t.Fatalf("two engines do not get on: %+v, %+v", p.engines[0].core.Snapshot(0), p.engines[1].core.Snapshot(0))
}

// Arming, sending, receiving, granting, answering and confirming allocate nothing.
func TestHeartbeatsAllocateOnlyInTheCipher(t *testing.T) {
	need.NoRaceDetector(t)
	p := newEnginePair(t)
	p.awaitServing(t)
	before := p.filters
	const beats = 100
	allocs := testing.AllocsPerRun(beats, p.exchangeHeartbeats)
	// A beat has two heartbeats and two acks.
	if sealing, opening, _ := sealtest.CountCipherAllocs(t); allocs != 4*(sealing+opening) {
		t.Errorf("%v allocations a beat, want %v", allocs, 4*(sealing+opening))
	}
	for i := range p.filters {
		if armed, confirmed := p.filters[i].Armed-before[i].Armed, p.filters[i].Confirmed-before[i].Confirmed; armed < beats || confirmed < beats/2 {
			t.Errorf("%d beats armed and %d confirmed of %d: the test proves nothing", armed, confirmed, beats)
		}
	}
}

// One iteration is a tick of two directors: two heartbeats and two acks.
func BenchmarkHeartbeat(b *testing.B) {
	p := newEnginePair(b)
	p.awaitServing(b)
	b.ReportAllocs()
	for b.Loop() {
		p.exchangeHeartbeats()
	}
}

// runTurns takes an engine's turns until the test ends.
func runTurns(t *testing.T, e *Engine) {
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for {
			select {
			case <-stop:
				return
			case <-time.After(5 * time.Millisecond):
				e.takeTurn()
			}
		}
	}()
	t.Cleanup(func() { close(stop); <-done })
}

func TestBarrierRequestListsAllOtherDirectors(t *testing.T) {
	p := newEnginePair(t)
	p.awaitServing(t)
	for peer, want := range map[string][]string{"b": nil, "c": {"b"}} {
		if got := p.engines[0].directorsExcept(membership.ID(peer)); !slices.Equal(got, want) {
			t.Errorf("beside %s: %q, want %q", peer, got, want)
		}
	}
}

// Gossip learns of a silent peer while that peer still counts as heard.
func TestSilentPeerIsNotPunctual(t *testing.T) {
	p := newEnginePair(t)
	e, punctual := p.engines[0], 0
	e.onPunctualPeersChanged = func(peers int) { punctual = peers }
	p.awaitServing(t)
	if punctual != 1 {
		t.Fatalf("%d punctual peers, want 1", punctual)
	}
	for range 3 {
		e.startedAt, e.nextTickAt = e.startedAt.Add(-e.tickInterval/2), 0
		e.takeTurn()
	}
	if peer := e.core.Snapshot(e.now()).Members[1]; punctual != 0 || !peer.Heard {
		t.Errorf("after three ticks: %d punctual peers, and %+v", punctual, peer)
	}
}
