package syncd

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/internal/task"
	"saru/ipvs/firstpacket"
	"saru/ipvs/usersync"
)

// A fakeGate stands in for the kernel's packet queue, and records each release.
type fakeGate struct {
	mu       sync.Mutex
	accepted map[uint32]time.Time
	targets  map[netip.AddrPort]struct{}
}

// newFakeGate returns a gate that has released nothing.
func newFakeGate() *fakeGate { return &fakeGate{accepted: map[uint32]time.Time{}} }

// Run waits until ctx ends.
func (g *fakeGate) Run(ctx context.Context) error { <-ctx.Done(); return nil }

// Close does nothing.
func (g *fakeGate) Close() error { return nil }

// Accept records the time.
func (g *fakeGate) Accept(id uint32) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.accepted[id] = time.Now()
	return nil
}

// Dropped returns 0.
func (g *fakeGate) Dropped() uint64 { return 0 }

// SetTargets records t.
func (g *fakeGate) SetTargets(t map[netip.AddrPort]struct{}) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.targets = t
	return nil
}

// after returns how long after start packet id was let go, -1 if it waits.
func (g *fakeGate) after(start time.Time, id uint32) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	if at, ok := g.accepted[id]; ok {
		return at.Sub(start)
	}
	return -1
}

const deferTest = 20 * time.Millisecond

// deferring makes n hold first packets back.
func (n *node) deferring(t *testing.T) *fakeGate {
	t.Helper()
	g := newFakeGate()
	d := newDeferral(slog.New(slog.DiscardHandler), g, deferTest, n.session.Hearing, func(k opening) bool { return n.knows(k, deferTest) })
	synctest.Wait() // the engine runs already, and looks at it when it does something
	n.deferral = d
	background(t, d)
	return g
}

// firstPacket returns c's SYN as the gate holds it.
func firstPacket(id uint32, c *conntable.Connection) firstpacket.Packet {
	return firstpacket.Packet{ID: id, Client: c.Client, Target: c.Virtual}
}

func TestFirstPacketWaitsForThePeersKernel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := twoNodes(t, 201)
		g := a.deferring(t)
		conn := tcp(1, synRecv, time.Minute)
		start := time.Now()
		a.deferral.arrived(firstPacket(1, &conn))
		time.Sleep(time.Millisecond)
		if d := g.after(start, 1); d >= 0 {
			t.Fatalf("let go after %v, before anybody knew", d)
		}
		a.hear(usersync.KindNew, conn)
		time.Sleep(2 * time.Millisecond)
		if _, there := b.kernel.get(conn.Key); !there {
			t.Fatal("b's kernel does not have it")
		}
		if d := g.after(start, 1); d < 0 || d > 3*time.Millisecond {
			t.Errorf("let go after %v, want as soon as b's kernel had the connection", d)
		}
		// The event may come before the packet, the other way round under NAT.
		nat := tcp(3, synRecv, time.Minute)
		a.hear(usersync.KindNew, nat)
		time.Sleep(10 * time.Millisecond)
		start = time.Now()
		a.deferral.arrived(firstpacket.Packet{ID: 2, Client: nat.Client, Target: nat.Dest})
		if d := g.after(start, 2); d != 0 {
			t.Errorf("let go after %v, want at once: b knew it before", d)
		}
		if c := a.deferral.counts(); c.Acked != 1 || c.Late != 0 || c.Passed != 1 || c.Waiting != 0 {
			t.Errorf("%+v", c)
		}
	})
}

func TestFirstPacketWaitsNoLongerThanTold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, network := twoNodes(t, 202)
		g := a.deferring(t)
		network.SetCut(a.net, b.net, true) // b is believed to be up for a while
		conn := tcp(1, synRecv, time.Minute)
		start := time.Now()
		a.deferral.arrived(firstPacket(1, &conn))
		a.hear(usersync.KindNew, conn)
		time.Sleep(5 * time.Millisecond)
		a.deferral.arrived(firstPacket(2, &conn)) // the client sends it again
		other := tcp(3, synRecv, time.Minute)
		a.deferral.arrived(firstPacket(3, &other)) // nobody tells of it
		time.Sleep(100 * time.Millisecond)
		if one, two, three := g.after(start, 1), g.after(start, 2), g.after(start, 3); one != deferTest || two != deferTest || three != deferTest+5*time.Millisecond {
			t.Errorf("let go after %v, %v and %v, want 20, 20 and 25 ms", one, two, three)
		}
		time.Sleep(3 * time.Second) // b is silent now
		start = time.Now()
		a.deferral.arrived(firstPacket(4, &conn))
		if d := g.after(start, 4); d != 0 {
			t.Errorf("let go after %v without a peer, want at once", d)
		}
	})
}

// A receipt is for what is in the kernel, not for what has come.
func TestReceiptIsTheKernels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := twoNodes(t, 203)
		g := a.deferring(t)
		b.kernel.mu.Lock()
		b.kernel.fail = fmt.Errorf("stuck")
		b.kernel.mu.Unlock()
		conn := tcp(1, synRecv, time.Minute)
		start := time.Now()
		a.deferral.arrived(firstPacket(1, &conn))
		a.hear(usersync.KindNew, conn)
		time.Sleep(100 * time.Millisecond)
		if d := g.after(start, 1); d != deferTest {
			t.Errorf("let go after %v though b's kernel takes nothing, want after %v", d, deferTest)
		}
	})
}

func TestDeferTargets(t *testing.T) {
	g := &fakeGate{}
	d := newDeferral(slog.New(slog.DiscardHandler), g, deferTest, nil, nil)
	must(t, d.setTargets(&Services{Targets: map[Target]struct{}{
		{Virtual: vip, Protocol: 6, Dest: realA}: {},
		{FWMark: 5, Dest: realB}:                 {},
		{Virtual: netip.MustParseAddrPort("10.9.0.100:53"), Protocol: 17, Dest: netip.MustParseAddrPort("192.168.6.10:53")}: {},
	}}))
	var got []string
	for t := range g.targets {
		got = append(got, t.String())
	}
	slices.Sort(got)
	if want := []string{vip.String(), realA.String(), realB.String()}; !slices.Equal(got, want) {
		t.Errorf("targets %v, want %v", got, want)
	}
}

// deferralBehind is a deferral in which one packet waits of which no peer is
// told, and so many came and went since.
func deferralBehind(went int) (d *deferral, g *fakeGate, one func()) {
	g = newFakeGate()
	d = newDeferral(slog.New(slog.DiscardHandler), g, time.Hour, func() bool { return true }, func(opening) bool { return false })
	stuck := tcp(0xffff, synRecv, time.Minute)
	d.arrived(firstPacket(0, &stuck))
	i := 0
	one = func() {
		c := tcp(i%0xffff, synRecv, time.Minute)
		i++
		d.arrived(firstPacket(1, &c))
		d.told([]conntable.Record{{Connection: c}}, uint64(i))
		d.received(uint64(i))
	}
	for range went {
		one()
	}
	return d, g, one
}

// A receipt looks only at the packets that it lets go, whatever waits or went
// before.
func TestOnePacketThatWaitsDoesNotSlowTheOthers(t *testing.T) {
	const went = 1000
	d, g, one := deferralBehind(went)
	if len(d.order) != went+1 || len(d.awaited) != 0 {
		t.Fatalf("%d packets are in order, %d wait for a receipt", len(d.order), len(d.awaited))
	}
	// Whoever looked at them would let them go again.
	for i, h := range d.order {
		h.gone, h.sequence, h.ids = false, 1, []uint32{uint32(100 + i)}
	}
	clear(g.accepted)
	one()
	d.received(d.given) // another peer's receipt
	if len(g.accepted) != 1 || d.acked.Load() != went+1 {
		t.Errorf("a receipt for one packet looked at %d", len(g.accepted))
	}
}

// A packet may be told of before it comes, and so wait for an earlier receipt
// than those that came first.
func TestReceiptsInAnotherOrderThanPackets(t *testing.T) {
	g := newFakeGate()
	d := newDeferral(slog.New(slog.DiscardHandler), g, time.Hour, func() bool { return true }, func(opening) bool { return false })
	early, late := tcp(1, synRecv, time.Minute), tcp(3, synRecv, time.Minute)
	d.told([]conntable.Record{{Connection: early}}, 5)
	d.arrived(firstPacket(1, &late))
	d.told([]conntable.Record{{Connection: late}}, 6)
	d.arrived(firstPacket(2, &early))
	for _, c := range []struct {
		receipt  uint64
		one, two bool
	}{{4, false, false}, {5, false, true}, {6, true, true}} {
		d.received(c.receipt)
		_, one := g.accepted[1]
		if _, two := g.accepted[2]; one != c.one || two != c.two {
			t.Errorf("after a receipt for %d: %v and %v were let go, want %v and %v", c.receipt, one, two, c.one, c.two)
		}
	}
}

func BenchmarkDefer(b *testing.B) {
	for _, went := range []int{0, 10_000} {
		b.Run(fmt.Sprintf("behind=%d", went), func(b *testing.B) {
			_, _, one := deferralBehind(went)
			b.ReportAllocs()
			for b.Loop() {
				one()
			}
		})
	}
}

func TestHeldPacketsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, g := running(t)
		start := time.Now()
		for i := range firstpacket.Waiting + 10 {
			c := tcp(i, synRecv, time.Minute)
			d.arrived(firstPacket(uint32(i), &c))
		}
		if c := d.counts(); c.Waiting != firstpacket.Waiting || c.Passed != 10 {
			t.Errorf("%+v", c)
		}
		time.Sleep(time.Second)
		if first := g.after(start, 0); first != deferTest || len(g.accepted) != firstpacket.Waiting+10 || len(d.order) != 0 {
			t.Errorf("the first after %v, %d let go, %d remembered", first, len(g.accepted), len(d.order))
		}
		for i := range 3 * maxRecent {
			d.told([]conntable.Record{{Connection: tcp(i, synRecv, time.Minute)}}, 1)
		}
		if len(d.recent) > maxRecent || len(d.aged) > maxRecent {
			t.Errorf("%d and %d remembered", len(d.recent), len(d.aged))
		}
	})
}

// Deadlines that pass one after another do not look at all that wait, and
// receipts that never come leave nothing behind.
func TestPacketsWithoutReceipts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, g := running(t)
		for i := range 500 {
			c := tcp(i, synRecv, time.Minute)
			d.arrived(firstPacket(uint32(i), &c))
			d.told([]conntable.Record{{Connection: c}}, uint64(i+1))
			time.Sleep(100 * time.Microsecond)
		}
		time.Sleep(deferTest)
		if len(g.accepted) != 500 || len(d.order) != 0 || len(d.awaited) != 0 || len(d.waiting) != 0 {
			t.Errorf("%d let go; %d, %d and %d remembered", len(g.accepted), len(d.order), len(d.awaited), len(d.waiting))
		}
	})
}

// running starts a deferral whose peer is up but sends no receipts.
func running(t *testing.T) (*deferral, *fakeGate) {
	g := newFakeGate()
	d := newDeferral(slog.New(slog.DiscardHandler), g, deferTest, func() bool { return true }, func(opening) bool { return false })
	background(t, d)
	return d, g
}

// background runs a task until the test ends or stop is called. An error fails the test.
func background(t *testing.T, run task.Task) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- run.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("%v: %v", run, err)
		}
	})
	t.Cleanup(stop)
	return stop
}
