package engine

import (
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"

	"saru/conntable"
	"saru/internal/kernel/conntrack"
	"saru/internal/syncd/source"
	"saru/test/fixture/sourcetest"
	"saru/test/testnet"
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
