package engine

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"sync"
	"testing"
	"time"

	"saru/conntable"
	"saru/internal/interdaemon/ownership"
	"saru/internal/kernel/conntrack"
	"saru/internal/syncd/source"
	"saru/partition"
	"saru/test/lib/fixture/sourcetest"
	"saru/test/lib/testnet"
)

// Many flows have had few sources, and their records arrive in any order.
func TestRepliesGoToTheLastUserOfEachSource(t *testing.T) {
	const seeds, flows, sources = 20, 12, 3
	table := openTrackingTable(t)
	// Each seed also finds the translations of the one before.
	for seed := range uint64(seeds) {
		random := rand.New(rand.NewPCG(seed, 0))
		e := benchEngine("d1", 0, newNullTransport(nil))
		e.SetKernel(sourcetest.New())
		e.MirrorTranslations(table)
		var recs []conntable.Record
		lastUserByReply := map[conntrack.Tuple]netip.AddrPort{}
		for i := range flows {
			idle := time.Duration(flows-i) * time.Minute
			r := conntable.Record{Connection: tcp(i+1, 0, time.Hour), Remaining: time.Hour - idle}
			r.Protocol = source.UDP
			r.Version = conntable.Version{Clock: e.clock.Now() - uint64(idle.Microseconds()), Node: conntable.NodeIDOf("d2")}
			r.Source = netip.AddrPortFrom(r.Virtual.Addr(), 2000+uint16(random.IntN(sources)))
			recs = append(recs, r)
			lastUserByReply[conntrack.Tuple{Protocol: r.Protocol, From: r.Dest, To: r.Source}] = r.Client
		}
		for _, i := range append(random.Perm(flows), random.Perm(flows)...) {
			e.mirror.Apply(&recs[i], 0)
			e.injectTranslation(&recs[i])
		}
		for reply, want := range lastUserByReply {
			if got, err := table.Find(reply); got.Original.From != want {
				t.Errorf("seed %d: replies to %v go to %v, not %v: %v", seed, reply.To, got.Original.From, want, err)
			}
		}
		if why := e.Status().DegradedReason; why != "" {
			t.Errorf("seed %d: %s", seed, why)
		}
	}
}

// A full table evicts only entries that are not assured.
func TestOnlyEstablishedConnectionsAreAssured(t *testing.T) {
	table := openTrackingTable(t)
	e := benchEngine("d1", 0, newNullTransport(nil))
	e.SetKernel(sourcetest.New())
	e.MirrorTranslations(table)
	for i, c := range []struct {
		protocol  uint8
		states    []uint16
		isAssured bool
	}{
		{source.UDP, []uint16{0, 0}, false},
		{source.TCP, []uint16{source.TCPSynRecv}, false},
		{source.TCP, []uint16{source.TCPTimeWait}, false},
		{source.TCP, []uint16{source.TCPSynRecv, source.TCPEstablished}, true},
		{source.TCP, []uint16{source.TCPEstablished, source.TCPTimeWait}, true},
	} {
		r := conntable.Record{Connection: tcp(i+1, 0, time.Hour), Remaining: time.Hour}
		r.Protocol = c.protocol
		r.Source = netip.AddrPortFrom(r.Virtual.Addr(), uint16(2000+i))
		for _, r.State = range c.states {
			if err := e.writeTranslation(&r); err != nil {
				t.Errorf("%+v: %v", c, err)
			}
		}
		if got, err := table.Find(tupleOf(&r.Key)); err != nil || got.Status&conntrack.StatusAssured != 0 != c.isAssured {
			t.Errorf("%+v: got status %b and error %v", c, got.Status, err)
		}
	}
}

// A natDirector is an engine with a real tracking table.
type natDirector struct {
	*Engine
	t *testing.T
}

func newNATDirector(t *testing.T) natDirector {
	e := benchEngine("d1", 0, newNullTransport(nil))
	e.SetKernel(sourcetest.New())
	e.MirrorTranslations(openTrackingTable(t))
	return natDirector{e, t}
}

// settleWith makes the director serve these buckets, for a minute of the test and long enough before.
func (d natDirector) settleWith(buckets partition.Set) {
	for at := -2 * ownership.SettleTime; at < time.Minute; at += time.Second {
		must(d.t, d.ownership.Update(time.Now().Add(at), ownership.NewReport(sharePlan, buckets)))
	}
}

// addFlow puts a UDP flow into the mirror and the tracking table.
func (d natDirector) addFlow(client int, status uint32) *conntable.Record {
	c := tcp(client, 0, time.Hour)
	c.Protocol = source.UDP
	return d.addConn(c, status)
}

// addConn puts c into the mirror and the tracking table.
func (d natDirector) addConn(c conntable.Connection, status uint32) *conntable.Record {
	r := &conntable.Record{Connection: c, Remaining: time.Hour, Version: d.clock.Next()}
	r.Flags &^= conntable.FlagFwdMask
	r.Source = netip.AddrPortFrom(r.Virtual.Addr(), r.Client.Port())
	d.mirror.Apply(r, 0)
	must(d.t, d.translations.table.CreateSourceNAT(&conntrack.Entry{
		Original: tupleOf(&r.Key), Reply: conntrack.Tuple{Protocol: r.Protocol, From: r.Dest, To: r.Source}, Status: status, TCPState: conntrack.TCPEstablished, Timeout: time.Hour,
	}))
	return r
}

func (d natDirector) announcesSource(flow *conntable.Record) bool {
	var r conntable.Record
	return d.mirror.Lookup(flow.Key, &r) && r.Source.IsValid()
}

// A flush of IPVS removes the translations too. The record of a live flow must stay as it is, so that
// syncd restores the flow.
func TestOnlyShortOrIdleFlowsLoseTheirSource(t *testing.T) {
	d := newNATDirector(t)
	d.settleWith(partition.FullSet(sharePlan.Buckets))
	live, short := d.addFlow(1, conntrack.StatusAssured), d.addFlow(2, 0)
	var watcher sync.WaitGroup
	watcher.Go(func() { _ = d.watchTranslations(t.Context()) })
	t.Cleanup(watcher.Wait)
	must(t, d.translations.table.Delete(tupleOf(&live.Key)))
	must(t, d.translations.table.Delete(tupleOf(&short.Key)))
	testnet.Await(t, "the short flow loses its source", func() bool { return !d.announcesSource(short) })
	if !d.announcesSource(live) {
		t.Error("the live flow has lost its source")
	}
}

// A full table evicts handshakes, and connection tracking forgets a closed connection sooner than IPVS.
func TestCopyOfTranslationGoesWithOriginalInEveryState(t *testing.T) {
	active, standby := newNATDirector(t), newNATDirector(t)
	active.settleWith(partition.FullSet(sharePlan.Buckets))
	standby.settleWith(partition.Set{})
	var watcher sync.WaitGroup
	watcher.Go(func() { _ = active.watchTranslations(t.Context()) })
	t.Cleanup(watcher.Wait)
	for i, state := range []uint16{source.TCPSynRecv, source.TCPEstablished, source.TCPFinWait, source.TCPTimeWait, source.TCPLastAck, source.TCPClose} {
		r := active.addConn(tcp(i+1, state, time.Hour), 0)
		standby.injectTranslation(r)
		must(t, active.translations.table.Delete(tupleOf(&r.Key)))
		testnet.Await(t, fmt.Sprint("a connection in state ", state, " loses its source"), func() bool { return !active.announcesSource(r) })
		active.mirror.Lookup(r.Key, r)
		standby.injectTranslation(r)
		if _, err := standby.translations.table.Find(tupleOf(&r.Key)); err == nil {
			t.Errorf("state %d: the copy outlives its original", state)
		}
	}
}

// IPVS calls a connection established after any ACK. Connection tracking needs the right one.
func TestCopyIsAssuredOnlyOnceItsOriginalIs(t *testing.T) {
	active, standby := newNATDirector(t), newNATDirector(t)
	active.settleWith(partition.FullSet(sharePlan.Buckets))
	standby.settleWith(partition.Set{})
	for i, isCompleted := range []bool{true, false} {
		r := active.addConn(tcp(i+1, established, time.Hour), 0)
		copyIsAssured := func() bool {
			active.translations.readSource(&r.Connection)
			standby.injectTranslation(r)
			entry, _ := standby.translations.table.Find(tupleOf(&r.Key))
			return entry.Status&conntrack.StatusAssured != 0
		}
		if copyIsAssured() || active.isNoLongerEvictable(r) {
			t.Error("a handshake counts as assured")
		}
		if table := active.translations.table; isCompleted {
			must(t, table.Update(&conntrack.Entry{Original: tupleOf(&r.Key), Status: conntrack.StatusAssured, TCPState: conntrack.TCPEstablished, Timeout: time.Hour}))
		} else {
			must(t, table.Delete(tupleOf(&r.Key)))
		}
		if !active.isNoLongerEvictable(r) || copyIsAssured() != isCompleted {
			t.Errorf("completed %t: the copy does not follow its original", isCompleted)
		}
	}
}

// The kernel removes idle flows in bursts, which can overflow the socket of its events.
func TestSourcesAreLostEvenIfTheirEventsAre(t *testing.T) {
	d := newNATDirector(t)
	d.settleWith(partition.FullSet(sharePlan.Buckets))
	live, idle := d.addFlow(1, 0), d.addFlow(2, 0)
	flushed := d.addConn(tcp(3, established, time.Hour), conntrack.StatusAssured)
	must(t, d.translations.table.Delete(tupleOf(&flushed.Key)))
	must(t, d.translations.table.Delete(tupleOf(&idle.Key)))
	d.translations.noteUnknownLoss()
	d.requeueLostTranslations()
	if !d.announcesSource(flushed) {
		t.Error("a connection that syncd would restore has lost its source")
	}
	if !d.announcesSource(live) || d.announcesSource(idle) {
		t.Errorf("the live flow has a source: %t; the idle one: %t", d.announcesSource(live), d.announcesSource(idle))
	}
}

// After a move or a start, a director serves flows before it is sure of that.
func TestOnlyAStandbyRemovesATranslation(t *testing.T) {
	for _, isStandby := range []bool{false, true} {
		d := newNATDirector(t)
		if isStandby {
			d.settleWith(partition.Set{})
		}
		r := d.addFlow(1, 0)
		r.Source = netip.AddrPort{}
		d.injectTranslation(r)
		if _, err := d.translations.table.Find(tupleOf(&r.Key)); (err != nil) != isStandby {
			t.Errorf("standby %t: the search for the translation gives %v", isStandby, err)
		}
	}
}

func openTrackingTable(t *testing.T) (table *conntrack.Table) {
	if err := testnet.Within(testnet.NewNamespace(t), func() (err error) {
		table, err = conntrack.Open()
		return err
	}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { table.Close() })
	return table
}
