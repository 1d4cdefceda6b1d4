package core

import (
	"testing"
	"time"

	"saru/health"
)

func TestStartingDirectorKnowsLeavingServersBeforeItsFirstTable(t *testing.T) {
	file := farm(1, 2)
	w := newWorld(t, 1, 2, file)
	w.expectWeights(5*time.Second, "[1 1]")
	old, starting := w.directors[0], w.directors[1]
	real := health.Real{Addr: server(0, 7), Forward: health.Tunneling, Tunnel: health.Tunnel{Type: "gre"}}
	old.SetLeavingServers([]LeavingServer{{file.Services[0].ID, real, w.clock(old).Add(-time.Minute)}})

	starting.stop()
	w.start(starting)
	w.runUntil(5*time.Second, "the end of the start", starting.IsStartupDone)
	got := starting.ServersLeavingOnPeers()
	if len(got) != 1 || got[0].Service != file.Services[0].ID || got[0].Real != real {
		t.Fatalf("the leaving servers are %+v", got)
	}
	if age := w.clock(starting).Sub(got[0].Since); age.Truncate(time.Minute) != time.Minute {
		t.Errorf("the server has been leaving for %v, want about a minute", age)
	}

	w.run(2 * leavingServerTimeout)
	if len(starting.ServersLeavingOnPeers()) != 1 {
		t.Error("the server is forgotten while it has connections")
	}
	old.SetLeavingServers(nil)
	w.runUntil(2*leavingServerTimeout, "the server is forgotten", func() bool { return starting.ServersLeavingOnPeers() == nil })
}

func TestLeavingServersOfPeersAreValidatedAndBounded(t *testing.T) {
	now := time.Unix(1, 0)
	c := New(Options{Incarnation: 1}, now)
	selector := func(mark int) string {
		return formatSelector(health.Selector{Service: health.ServiceID{Mark: uint32(mark)}, Server: server(0, 1)})
	}
	for _, item := range []LeavingServerItem{{Selector: "x"}, {Selector: formatSelector(health.Selector{})}, {Selector: selector(1), Forward: 3}} {
		c.handleLeavingServer(item, now)
	}
	for mark := range maxLeavingServers + 1 {
		c.handleLeavingServer(LeavingServerItem{Selector: selector(mark)}, now)
	}
	drops := c.Status().DropsByReason
	if n := len(c.ServersLeavingOnPeers()); n != maxLeavingServers || drops["malformed"] != 3 || drops["store_full"] != 1 {
		t.Errorf("%d servers, and the drops %v", n, drops)
	}
}
