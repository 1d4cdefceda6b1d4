package main

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/vishvananda/netns"

	"saru/membership"
	"saru/test/datagrams"
)

const (
	// servicePort is the UDP port that clients send to.
	servicePort = 9000
	// clientPorts is how many source ports a client uses. Each is a flow.
	clientPorts = 300
)

// recordDatagrams records the datagrams that n's kernel accepts for the service.
func (n *node) recordDatagrams() { n.recordDatagramsIn(n.ns, n.name) }

// recordDatagramsIn records the service's datagrams in a namespace as accepted by name.
func (l *lab) recordDatagramsIn(ns netns.NsHandle, name string) {
	var c *net.UDPConn
	l.must(inNamespace(ns, func() (err error) {
		c, err = datagrams.Listen(servicePort)
		return err
	}))
	l.goUntilCleanup(func() { c.Close() }, func() { l.ledger.Receive(c, name) })
}

// startTraffic adds a client that sends numbered datagrams from many ports until stop is
// called, and records which directors accept them.
func (l *lab) startTraffic() (stop func()) {
	for _, n := range l.nodes {
		n.recordDatagrams()
	}
	return l.startClient("client", "br0", "10.9.0.1")
}

// startClient adds a host that sends numbered datagrams until stop is called.
func (l *lab) startClient(name, bridge, addr string) (stop func()) {
	l.Helper()
	ns := l.newNS()
	l.plug(ns, bridge, name, addr)
	var flows []*net.UDPConn
	l.must(inNamespace(ns, func() (err error) {
		flows, err = l.ledger.Dial(netip.MustParseAddrPort("10.9.0.100:9000"))
		return err
	}))
	ctx, cancel := context.WithCancel(l.Context())
	done := make(chan struct{})
	go func() { defer close(done); l.ledger.Send(ctx, flows, pace.rate) }()
	return sync.OnceFunc(func() {
		cancel()
		<-done
		// Datagrams may still be in flight.
		time.Sleep(100 * time.Millisecond)
		datagrams.Close(flows)
	})
}

// duplicates counts the datagrams that were accepted more than once, and returns when the
// first and the last of them were sent.
func (l *lab) duplicates() (first, last time.Time, n int) {
	for _, a := range l.ledger.Duplicates() {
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

func (l *lab) checkNoDuplicates() {
	l.Helper()
	twice := l.ledger.Duplicates()
	for _, a := range twice[:min(10, len(twice))] {
		l.Errorf("datagram %d, sent at %s, was accepted by %s at %s and by %s at %s",
			a.Number, formatSeconds(a.Sent), a.First.By, formatSeconds(a.First.At), a.By, formatSeconds(a.At))
	}
	sent, accepted := l.ledger.Counts()
	l.Logf("%d datagrams sent, %d accepted, %d of them more than once", sent, accepted, len(twice))
}

func formatSeconds(t time.Time) string { return t.Format("05.000000") }

// logTraffic logs and returns what became of the datagrams since a time.
func (l *lab) logTraffic(what string, since time.Time) datagrams.Summary {
	l.Helper()
	s := l.ledger.Between(since, time.Now().Add(-50*time.Millisecond))
	l.Logf("%-28s %d of %d datagrams lost, longest gap %v, of a port %v, accepted %v",
		what+":", s.Lost, s.Sent, s.Outage.Round(time.Millisecond), s.Gap.Round(time.Millisecond), s.By)
	return s
}

// checkFailoverGap checks the gap after a failure. Flows may be unserved for the lease wait
// and a few heartbeats.
func (l *lab) checkFailoverGap(what string, since time.Time) {
	l.checkGap(what, since, membership.LeaseWait(pace.lease)+pace.lease)
}

// checkSeamless checks the gap of a planned move. Flows may be unserved for two transactions,
// two heartbeats and the settling between them.
func (l *lab) checkSeamless(what string, since time.Time) { l.checkGap(what, since, pace.lease/3) }

// checkGap checks that no flow was unserved for longer than limit. It allows for three late
// ticks on a busy machine: on the director that noticed, on the master, and on the director
// that took over.
func (l *lab) checkGap(what string, since time.Time, limit time.Duration) {
	l.Helper()
	late := time.Duration(0)
	for _, n := range l.nodes {
		if n.cmd == nil || n.wasPaused {
			continue
		}
		if st, err := n.status(); err == nil {
			late = max(late, time.Duration(st.Engine.MaxTickDelayMS*float64(time.Millisecond)))
		}
	}
	s := l.logTraffic(what, since)
	if gap := max(s.Gap, s.Outage); gap > limit+3*late && !emulated {
		l.Errorf("%s: flows had no acceptor for %v; the bound is %v, and ticks were late by up to %v", what, gap, limit, late)
	}
}
