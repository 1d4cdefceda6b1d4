package peer

import (
	"context"
	"io"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"saru/internal/base/task"
	"saru/syncproto/peer/peertest"
)

// Clients without a key, whether silent or slow, do not keep a peer from being served. That
// holds even if they exceed the limit on connections.
func TestUnauthenticatedClientsDoNotBlockPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := peertest.New(1)
		kr := parseKeys(t, keyA)
		a, _ := newTestSession(t, kr, "d1", network.Node(1))
		runAll(t, a)
		ctx, cancel := context.WithCancel(t.Context())
		var strangers sync.WaitGroup
		defer strangers.Wait()
		defer cancel()
		const addresses = maxUnauthenticatedConns/maxUnauthenticatedPerAddr + 2
		for i := range addresses * maxUnauthenticatedPerAddr {
			node := network.Node(100 + i%addresses)
			strangers.Go(func() { connectWithoutKey(ctx, node, i%2 == 0) })
		}
		time.Sleep(time.Second)
		b, _ := newTestSession(t, kr, "d2", network.Node(2))
		runAll(t, b)
		time.Sleep(DefaultStartPeriod + time.Second)
		if p := b.Peers(); len(p) != 1 || p[0].State == "pulling" || p[0].Error != "" {
			t.Errorf("what b knows of its peers: %+v", p)
		}
		if n := a.streamsServed.Load(); n != 0 {
			t.Errorf("a says that it serves %d streams", n)
		}
	})
}

// connectWithoutKey connects again and again until ctx ends. With trickle it sends a byte now
// and then.
func connectWithoutKey(ctx context.Context, from *peertest.Node, trickle bool) {
	for task.Pause(ctx, 10*time.Millisecond) {
		conn, err := from.Dial(ctx, netip.MustParseAddrPort("10.0.0.1:8849"))
		if err != nil {
			continue
		}
		stop := context.AfterFunc(ctx, func() { conn.Close() })
		go func() {
			for trickle {
				if _, err := conn.Write([]byte{1}); err != nil || !task.Pause(ctx, frameTimeout*9/10) {
					return
				}
			}
		}()
		io.Copy(io.Discard, conn)
		stop()
		conn.Close()
	}
}
