package engine

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"runtime"
	"runtime/debug"
	"sync"
	"testing"
	"time"

	"saru/conntable"
	"saru/internal/syncd/source"
	"saru/ipvs/usersync"
)

// 'make bench-scale' also compiles the files scale*_test.go with the newest release, so they use
// nothing that it lacks.

var scaleSizes = []int{30_000, 300_000, 1_000_000, 4_000_000}

const scaleServers = 20

// fillScaleEvent makes k the event of connection i. Multiplying by an odd number gives distinct
// clients in no order.
func fillScaleEvent(k *usersync.Record, i int, kind usersync.Kind, state uint16, stamp uint64) *usersync.Record {
	var client [4]byte
	binary.BigEndian.PutUint32(client[:], uint32(i)*2654435761)
	k.Client = netip.AddrPortFrom(netip.AddrFrom4(client), uint16(1024+uint32(i)*40503%60000))
	k.Virtual = vip
	k.Dest = netip.AddrPortFrom(netip.AddrFrom4([4]byte{192, 168, 0, 10 + byte(i%scaleServers)}), vip.Port())
	k.Protocol = source.TCP
	k.State = state
	k.Kind = kind
	k.Stamp = stamp
	k.Packets = 1
	k.Cookie = uint64(uint32(i) * 2246822519)
	k.Timeout = source.DefaultTimeout(source.TCP, state)
	k.Remaining = k.Timeout
	k.Brief = false
	k.Flags = conntable.FlagFwdGate
	if state != established {
		k.Flags |= conntable.FlagInactive
	}
	return k
}

// A tablelessKernel stands for the source bpf where a table would cost more than the engine does.
type tablelessKernel struct {
	encodingKernel
	onInject func(*conntable.Connection)
	// list, unless nil, makes up the table.
	list func(pace func() error, fn func(*source.Entry)) error
	// wasScanned is set by the startup scan. Later readings fail, so that there is no audit.
	wasScanned bool
}

func newTablelessKernel() *tablelessKernel {
	k := new(tablelessKernel)
	k.Targets = map[source.Target]struct{}{}
	for i := range scaleServers {
		k.Targets[targetOf(fillScaleEvent(new(usersync.Record), i, 0, established, 0).Connection)] = struct{}{}
	}
	return k
}

func (k *tablelessKernel) ReportsFirstPackets() bool            { return true }
func (k *tablelessKernel) ReportsLatePackets() bool             { return true }
func (k *tablelessKernel) SetWindow(time.Duration)              {}
func (k *tablelessKernel) PollEvents()                          {}
func (k *tablelessKernel) Stats() source.Stats                  { return source.Stats{Source: source.NameBPF} }
func (k *tablelessKernel) AwaitProcessed(context.Context) error { return nil }

func (k *tablelessKernel) Inject(conns []conntable.Connection) error {
	for i := 0; k.onInject != nil && i < len(conns); i++ {
		k.onInject(&conns[i])
	}
	return k.encodingKernel.Inject(conns)
}

func (k *tablelessKernel) ForEachEntry(pace func() error, fn func(*source.Entry)) error {
	k.Lock()
	list, isScan := k.list, !k.wasScanned
	k.wasScanned = true
	k.Unlock()
	switch {
	case list != nil:
		return list(pace, fn)
	case isScan:
		return nil
	}
	return errors.ErrUnsupported
}

func (k *tablelessKernel) ForEachOpenEntry(func() error, func(*source.Entry)) error {
	return errors.ErrUnsupported
}

// An openConnDump lists the first connections as open and idle.
type openConnDump struct {
	count int
	stamp uint64
}

func (d openConnDump) Dump(fn func(*usersync.Record) error) (err error) {
	var r usersync.Record
	for i := 0; i < d.count && err == nil; i++ {
		fillScaleEvent(&r, i*7919%d.count, 0, established, d.stamp).Remaining -= 10 * time.Minute
		err = fn(&r)
	}
	return err
}

// A serialPair runs an owner's and a peer's work on one thread, to tell their CPU times apart.
type serialPair struct {
	owner    sender
	peer     *sessionOnlyEngine
	peerTime time.Duration
}

func newSerialPair(b *testing.B) *serialPair {
	transport := newNullTransport(func([][]byte) {})
	p := &serialPair{peer: &sessionOnlyEngine{Engine: benchEngine("d2", 0, transport)}}
	p.peer.SetKernel(newTablelessKernel())
	p.peer.readServices()
	p.peer.startupScan.isTableRead.Store(true)
	var session sync.WaitGroup
	b.Cleanup(session.Wait)
	session.Go(func() { must(b, p.peer.peerSession.Run(b.Context())) })
	deliver := <-transport.receive
	from := netip.MustParseAddrPort("10.0.0.1:8849")
	p.owner.engine = New(Config{NodeName: "d1", Keys: testKeys, Log: slog.New(slog.DiscardHandler), Transport: newNullTransport(func(all [][]byte) {
		start := threadCPUTime()
		for _, d := range all {
			deliver(d, from, true)
		}
		p.peer.injectQueued(b.Context())
		p.peerTime += threadCPUTime() - start
	})})
	p.owner.engine.SetKernel(newTablelessKernel())
	p.owner.engine.SetMaxDelay(testMaxDelay)
	return p
}

// measure returns the nanoseconds of CPU time for one of count calls of report.
func (p *serialPair) measure(count int, report func(i int, stamp uint64)) (owner, peer float64) {
	const callsPerBatch = 2000
	e := p.owner.engine
	p.peerTime = 0
	start := threadCPUTime()
	for first := 0; first < count; first += callsPerBatch {
		stamp := e.kernelClock.now()
		for i := range callsPerBatch {
			report(first+i, stamp)
		}
		e.window.mu.Lock()
		e.setWindowLocked(time.Microsecond)
		e.window.mu.Unlock()
		p.owner.sendBatch()
	}
	return float64(threadCPUTime()-start-p.peerTime) / float64(count), float64(p.peerTime) / float64(count)
}

func readHeapInUse() float64 {
	var m runtime.MemStats
	debug.FreeOSMemory()
	runtime.ReadMemStats(&m)
	return float64(m.HeapInuse)
}

// BenchmarkScaleStages measures the serial stages of the mirror, by the number of connections.
func BenchmarkScaleStages(b *testing.B) {
	for _, n := range scaleSizes {
		b.Run(fmt.Sprint(n), func(b *testing.B) { measureStages(b, n) })
	}
}

func measureStages(b *testing.B, n int) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	p, emptyHeap := newSerialPair(b), readHeapInUse()
	e, r, some := p.owner.engine, new(usersync.Record), min(n, 500_000)
	ownerOpens, peerOpens := p.measure(n, func(i int, stamp uint64) {
		e.HandleEvent(fillScaleEvent(r, i, usersync.KindNew, synRecv, stamp))
		e.HandleEvent(fillScaleEvent(r, i, usersync.KindState, established, stamp))
	})
	b.ReportMetric((readHeapInUse()-emptyHeap)/2e6, "heap-MB")
	refreshes, _ := p.measure(some, func(i int, stamp uint64) {
		e.HandleEvent(fillScaleEvent(r, i*7919%n, usersync.KindUpdate, established, stamp))
	})
	b.ReportMetric(refreshes, "ns/refresh")
	start := threadCPUTime()
	_, err := e.Reconcile(openConnDump{n, e.kernelClock.now()}, false)
	must(b, err)
	b.ReportMetric((threadCPUTime() - start).Seconds(), "s/comparison")
	ownerCloses, peerCloses := p.measure(some, func(i int, stamp uint64) {
		e.HandleEvent(fillScaleEvent(r, n-some+i, usersync.KindState, finWait, stamp))
	})
	b.ReportMetric(ownerOpens+ownerCloses, "owner-ns/conn")
	b.ReportMetric(peerOpens+peerCloses, "peer-ns/conn")
	b.ReportMetric(0, "ns/op")
	if got := p.peer.mirror.CountOwned(e.selfID); got.Active != n-some || got.Inactive != some {
		b.Errorf("the peer has %+v", got)
	}
}
