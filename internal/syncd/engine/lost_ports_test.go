package engine

import (
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/internal/syncd/source"
	"saru/ipvs/usersync"
)

// The tests of this file are about real servers that share an address.

// The former master's table is cleared. Later the new master's health checker removes
// one real server from another service of the same address.
func TestDeletingServerEverywhereEndsNoConnectionOfAnotherService(t *testing.T) {
	for name, fails := range map[string]bool{"control": false, "the other port fails": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				web := tcp(2, established, 900*time.Second)
				c := web
				c.Virtual, c.Dest = withPort(vip, 8443), withPort(web.Dest, 8443)
				a, b := startFlushingPair(t, 601, targetOf(c))
				a.clientPacket(usersync.KindNew, c)
				time.Sleep(5 * time.Second)
				a.deleteServers(targetOf(c), targetOf(web), targetOf(tcp(1, 0, 0)))
				time.Sleep(30 * time.Second)
				wantEntry(t, "after the peer's table was cleared", c, b)
				if fails {
					b.deleteServers(targetOf(web))
				}
				time.Sleep(30 * time.Second)
				wantEntry(t, "on the director that still has its server", c, b)
			})
		})
	}
}

// These connections keep the client's port, which their real server does not name. The
// machine stays in the web service.
func TestMultiportEntryIsNotRestoredForDeletedServer(t *testing.T) {
	marked := tcp(2, 0, 300*time.Second)
	marked.Protocol, marked.FWMark = source.TCP, 7
	marked.State, marked.Virtual, marked.Dest = established, withPort(vip, 5000), withPort(realA, 5000)
	data := marked
	data.FWMark = 0
	for name, tt := range map[string]struct {
		c    conntable.Connection
		goes source.Target
	}{
		"persistent mark, server with a port": {marked, source.Target{FWMark: 7, Dest: withPort(realA, 4000)}},
		"FTP data":                            {data, source.Target{Virtual: withPort(vip, 21), Protocol: source.TCP, Dest: withPort(realA, 21)}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b := startFlushingPair(t, 604, tt.goes)
				a.clientPacket(usersync.KindNew, tt.c)
				time.Sleep(1500 * time.Millisecond)
				wantEntry(t, "before", tt.c, a, b)
				for _, n := range []*node{a, b} {
					n.kernel.RemoveTargets(tt.goes)
					n.kernel.RemoveSilently(tt.c.Key)
					n.reportEvent(usersync.KindExpired, tt.c)
				}
				time.Sleep(time.Minute)
				wantNoEntry(t, "a minute after all have deleted its server", tt.c, a, b)
			})
		})
	}
}

// The standby's health checker is three seconds faster than the owner's. Then the owner fails.
func TestRecordForDeletedServerIsNotInjected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := tcp(2, 0, 300*time.Second)
		c.Protocol, c.FWMark, c.Flags, c.Dest = source.UDP, 7, conntable.FlagInactive, withPort(realA, 5301)
		goes := source.Target{FWMark: 7, Dest: c.Dest}
		a, b := startFlushingPair(t, 605, goes, source.Target{FWMark: 7, Dest: withPort(realA, 5302)})
		b.kernel.RemoveTargets(goes)
		time.Sleep(3 * time.Second)
		a.clientPacket(usersync.KindNew, c)
		time.Sleep(time.Second)
		a.stop()
		time.Sleep(time.Minute)
		wantNoEntry(t, "its own server was deleted here", c, b)
	})
}
