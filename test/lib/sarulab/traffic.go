package sarulab

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/vishvananda/netns"

	"saru/membership"
	"saru/test/lib/datagrams"
)

const (
	// ServicePort is the UDP port that clients send to.
	ServicePort = 9000
	// ClientPorts is how many source ports a client uses. Each is a flow.
	ClientPorts = 300
)

// RecordDatagrams records the datagrams that n's kernel accepts for the service.
func (n *Node) RecordDatagrams() { n.RecordDatagramsIn(n.NS, n.Name) }

// RecordDatagramsIn records the service's datagrams in a namespace as accepted by name.
func (l *Lab) RecordDatagramsIn(ns netns.NsHandle, name string) {
	var c *net.UDPConn
	l.Must(InNamespace(ns, func() (err error) {
		c, err = datagrams.Listen(ServicePort)
		return err
	}))
	l.GoUntilCleanup(func() { c.Close() }, func() { l.Ledger.Receive(c, name) })
}

// StartTraffic adds a client that sends numbered datagrams from many ports until stop is
// called, and records which directors accept them.
func (l *Lab) StartTraffic() (stop func()) {
	for _, n := range l.Nodes {
		n.RecordDatagrams()
	}
	return l.StartClient("client", "br0", "10.9.0.1")
}

// StartClient adds a host that sends numbered datagrams until stop is called.
func (l *Lab) StartClient(name, bridge, addr string) (stop func()) {
	l.Helper()
	ns := l.NewNS()
	l.Plug(ns, bridge, name, addr)
	return l.StartClientIn(ns)
}

// StartClientIn is StartClient for a host that is on the LAN already.
func (l *Lab) StartClientIn(ns netns.NsHandle) (stop func()) {
	l.Helper()
	var flows []*net.UDPConn
	l.Must(InNamespace(ns, func() (err error) {
		flows, err = l.Ledger.Dial(netip.MustParseAddrPort("10.9.0.100:9000"))
		return err
	}))
	ctx, cancel := context.WithCancel(l.Context())
	done := make(chan struct{})
	go func() { defer close(done); l.Ledger.Send(ctx, flows, Pace.Rate) }()
	return sync.OnceFunc(func() {
		cancel()
		<-done
		// Datagrams may still be in flight.
		time.Sleep(100 * time.Millisecond)
		datagrams.Close(flows)
	})
}

// Duplicates counts the datagrams that were accepted more than once, and returns when the
// first and the last of them were sent.
func (l *Lab) Duplicates() (first, last time.Time, n int) {
	for _, a := range l.Ledger.Duplicates() {
		if n == 0 || a.Sent.Before(first) {
			first = a.Sent
		}
		if a.Sent.After(last) {
			last = a.Sent
		}
		n++
	}
	return first, last, n
}

func (l *Lab) CheckNoDuplicates() {
	l.Helper()
	twice := l.Ledger.Duplicates()
	for _, a := range twice[:min(10, len(twice))] {
		l.Errorf("datagram %d, sent at %s, was accepted by %s at %s and by %s at %s",
			a.Number, FormatSeconds(a.Sent), a.First.By, FormatSeconds(a.First.At), a.By, FormatSeconds(a.At))
	}
	sent, accepted := l.Ledger.Counts()
	l.Logf("%d datagrams sent, %d accepted, %d of them more than once", sent, accepted, len(twice))
}

func FormatSeconds(t time.Time) string { return t.Format("05.000000") }

// LogTraffic logs and returns what became of the datagrams since a time.
func (l *Lab) LogTraffic(what string, since time.Time) datagrams.Summary {
	l.Helper()
	s := l.Ledger.Between(since, time.Now().Add(-50*time.Millisecond))
	l.Logf("%-28s %d of %d datagrams lost, longest gap %v, of a port %v, accepted %v",
		what+":", s.Lost, s.Sent, s.Outage.Round(time.Millisecond), s.Gap.Round(time.Millisecond), s.By)
	return s
}

// CheckFailoverGap checks the gap after a failure. Flows may be unserved for the lease wait
// and a few heartbeats.
func (l *Lab) CheckFailoverGap(what string, since time.Time) {
	l.CheckGap(what, since, membership.LeaseWait(Pace.Lease)+Pace.Lease)
}

// CheckSeamless checks the gap of a planned move. Flows may be unserved for two transactions,
// two heartbeats and the settling between them.
func (l *Lab) CheckSeamless(what string, since time.Time) { l.CheckGap(what, since, Pace.Lease/3) }

// CheckGap checks that no flow was unserved for longer than limit. It allows for three late
// ticks on a busy machine: on the director that noticed, on the master, and on the director
// that took over.
func (l *Lab) CheckGap(what string, since time.Time, limit time.Duration) {
	l.Helper()
	late := time.Duration(0)
	for _, n := range l.Nodes {
		if n.Cmd == nil || n.wasPaused {
			continue
		}
		if st, err := n.Status(); err == nil {
			late = max(late, time.Duration(st.Engine.MaxTickDelayMS*float64(time.Millisecond)))
		}
	}
	s := l.LogTraffic(what, since)
	if gap := max(s.Gap, s.Outage); gap > limit+3*late && !Emulated {
		l.Errorf("%s: flows had no acceptor for %v; the bound is %v, and ticks were late by up to %v", what, gap, limit, late)
	}
}

// CheckPlannedMove has a director give its share away as planned, and take one again. No flow
// may notice either move.
func (l *Lab) CheckPlannedMove(what string, do func(), back string, undo func()) {
	l.Helper()
	all, mark := len(l.Nodes), time.Now()
	do()
	l.AwaitBuckets("given away by "+what, l.SharedBy(all-1))
	l.CheckSeamless(what, mark)
	mark = time.Now()
	undo()
	l.AwaitBuckets("all share after "+back, l.SharedBy(all))
	l.CheckSeamless(back, mark)
}

// CheckFailover makes one director fail, and checks that the others soon have its share and
// that it accepts nothing. Then it lets the director return, which must be a planned move.
func (l *Lab) CheckFailover(what string, fail func(), back string, restore func()) {
	l.Helper()
	all, mark := len(l.Nodes), time.Now()
	fail()
	l.AwaitBuckets("taken over after "+what, l.SharedBy(all-1))
	time.Sleep(2 * Pace.Lease)
	l.CheckFailoverGap(what, mark)
	mark = time.Now()
	time.Sleep(Pace.Lease)
	if s := l.Ledger.Between(mark, time.Now().Add(-50*time.Millisecond)); len(s.By) != all-1 {
		l.Errorf("long after %s datagrams are accepted by %v", what, s.By)
	}
	mark = time.Now()
	restore()
	l.AwaitBuckets("all share after "+back, l.SharedBy(all))
	l.CheckSeamless(back, mark)
}
