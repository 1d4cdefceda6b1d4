package engine

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"saru/conntable"
	"saru/internal/interdaemon/ownership"
	"saru/internal/syncd/source"
	"saru/ipvs/usersync"
	"saru/test/lib/fixture/sealtest"
	"saru/test/lib/need"
)

// slowConnsPerBatch is what each of two directors gets in 20 ms, at 6,400 connections a second.
const slowConnsPerBatch = 64

// A slowConnPair is a busy routed director and its peer. Their connections outlast the window, as
// those of distant clients do, and so cost three events and two records.
type slowConnPair struct {
	ctx    context.Context
	sender sender
	peer   *sessionOnlyEngine
	// datagrams counts those that the peer has received.
	datagrams int
	events    [slowConnsPerBatch]usersync.Record
}

func newSlowConnPair(tb testing.TB) *slowConnPair {
	p := &slowConnPair{ctx: tb.Context(), peer: startSessionOnly(tb)}
	tb.Cleanup(p.peer.stop)
	from := netip.MustParseAddrPort("10.0.0.2:8849")
	e := benchEngine("d2", 2*benchConns, newNullTransport(func(datagrams [][]byte) {
		for _, d := range datagrams {
			p.datagrams++
			p.peer.deliver(d, from, true)
		}
	}))
	e.SetKernel(&encodingKernel{})
	p.sender.engine = e
	routed := ownership.NewRoutedReport([]netip.Prefix{netip.PrefixFrom(benchConn(0).Virtual.Addr(), 32)}, []netip.Addr{from.Addr()})
	for _, e := range []*Engine{e, p.peer.Engine} {
		if err := e.ownership.Update(time.Now(), routed); err != nil {
			tb.Fatal(err)
		}
		e.startupScan.isTableRead.Store(true)
	}
	p.advanceWindow()
	return p
}

func (p *slowConnPair) advanceWindow() {
	e := p.sender.engine
	e.pollEvents()
	e.window.mu.Lock()
	defer e.window.mu.Unlock()
	// So short a window has released every connection by the next batch.
	e.setWindowLocked(time.Microsecond)
}

// runBatch takes the connections from number first on through their whole life.
func (p *slowConnPair) runBatch(first int) {
	for i := range p.events {
		// Every tenth connection belongs to the same service.
		p.events[i] = usersync.Record{Connection: benchConn((first + i) * 10), Cookie: uint64(uint32(first+i) * 2654435761)}
		p.events[i].Dest = benchConn(i % 2 * 10).Dest
	}
	p.report(usersync.KindNew, source.TCPSynRecv, time.Minute, conntable.FlagInactive)
	p.report(usersync.KindState, established, 15*time.Minute, 0)
	p.sendAndInject()
	p.report(usersync.KindState, finWait, 2*time.Minute, conntable.FlagInactive)
	p.sendAndInject()
}

func (p *slowConnPair) report(kind usersync.Kind, state uint16, timeout time.Duration, flags uint32) {
	e := p.sender.engine
	now := e.kernelClock.now()
	for i := range p.events {
		k := &p.events[i]
		k.Kind, k.State, k.Flags = kind, state, conntable.FlagFwdTunnel|flags
		k.Timeout, k.Remaining = timeout, timeout
		k.Stamp = now - uint64(len(p.events)-i)*uint64(time.Microsecond)/8
		e.HandleEvent(k)
	}
}

func (p *slowConnPair) sendAndInject() {
	p.advanceWindow()
	p.sender.sendBatch()
	p.peer.injectQueued(p.ctx)
}

// BenchmarkSlowConnections goes from one director's events to the datagrams for the other's kernel.
func BenchmarkSlowConnections(b *testing.B) {
	p := newSlowConnPair(b)
	b.ReportAllocs()
	n, before := 0, cpuUsed(b)
	for ; n < b.N; n += slowConnsPerBatch {
		p.runBatch(n % benchConns)
	}
	b.ReportMetric(float64(cpuUsed(b)-before)/float64(n), "cpu-ns/connection")
	if got := p.peer.recordsInjected.Load(); got != uint64(2*n) {
		b.Fatalf("%d records were injected for %d connections", got, n)
	}
}

func TestSlowConnectionsAllocateOnlyInTheCipher(t *testing.T) {
	// The race detector makes a sync.Pool drop a quarter of what is put back, here the merge buffers.
	need.NoRaceDetector(t)
	p := newSlowConnPair(t)
	// The session keeps its last 4,096 datagrams. The same keys need no new memory in the mirrors.
	for range 4096 / 2 {
		p.runBatch(0)
	}
	const runs = 100
	p.datagrams = 0
	got := testing.AllocsPerRun(runs, func() { p.runBatch(0) })
	sealing, opening, _ := sealtest.CountCipherAllocs(t)
	// AllocsPerRun makes one run to warm up.
	if want := float64(p.datagrams) / (1 + runs) * (sealing + opening); got > want {
		t.Errorf("%v allocations for %d connections, want %v", got, slowConnsPerBatch, want)
	}
}
