package syncd

import (
	"testing"
	"testing/synctest"
	"time"

	"saru/ipvs/usersync"
)

// A client that uses its port again begins a connection that no peer knows,
// though all know the one before it.
func TestFirstPacketOfAPortThatIsUsedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := twoNodes(t, 210)
		g := a.deferring(t)
		for id, eventFirst := range []bool{false, false, true, false, true, true} {
			conn, id := tcp(1, synRecv, time.Minute), uint32(id)
			if eventFirst {
				a.hear(usersync.KindNew, conn)
				time.Sleep(5 * time.Millisecond)
			}
			start := time.Now()
			a.deferral.arrived(firstPacket(id, &conn))
			if d := g.after(start, id); d >= 0 && !eventFirst {
				t.Errorf("connection %d: the packet went before a peer knew the connection", id)
			}
			if !eventFirst {
				a.hear(usersync.KindNew, conn)
				time.Sleep(5 * time.Millisecond)
			}
			if d := g.after(start, id); d < 0 || d > 5*time.Millisecond {
				t.Errorf("connection %d: held for %v though the peer knows it", id, d)
			}
			if c, ok := b.kernel.get(conn.Key); !ok || c.State != synRecv {
				t.Errorf("connection %d: the peer's kernel has %+v", id, c)
			}
			conn.State, conn.Timeout = established, 15*time.Minute
			a.hear(usersync.KindState, conn)
			time.Sleep(time.Second)
			start = time.Now()
			a.deferral.arrived(firstPacket(100, &conn)) // sent again: its answer was lost
			if d := g.after(start, 100); d != 0 {
				t.Errorf("connection %d: held though the peers know it", id)
			}
			conn.State, conn.Timeout = finWait, 2*time.Minute
			a.hear(usersync.KindState, conn)
			time.Sleep(time.Second)
		}
	})
}
