package engine

import (
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/internal/syncd/source"
	"saru/syncproto/peer/peertest"
	"saru/test/fixture/sourcetest"
)

// The director that scheduled a long connection dies. The client's template lives for as
// long as the connection is open, even if that is idle, and then expires.
func TestOpenConnectionKeepsItsTemplateAfterAFailover(t *testing.T) {
	for name, withSaru := range map[string]bool{"with saru": true, "without saru": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const timeout = time.Minute
				nodes := make([]*node, 3)
				network := peertest.New(501)
				for i := range nodes {
					k := sourcetest.New()
					k.Persistent = map[conntable.Key]source.Persistence{{Virtual: vip, Protocol: source.TCP, Template: true}: {Timeout: timeout, MaskBits: 32}}
					nodes[i] = start(t, network, i+1, k)
				}
				time.Sleep(3 * time.Second)
				c := tcp(2, established, 900*time.Second)
				sticky := template(c.Client.Addr().String(), c.Dest)
				sticky.Timeout = timeout
				nodes[0].capture(sticky)
				nodes[0].capture(c)
				time.Sleep(time.Second)
				nodes[0].stop()
				if withSaru {
					defer nodes[1].serves(t, true)()
					defer nodes[2].serves(t, false)()
				}
				time.Sleep(4 * timeout)
				wantEntry(t, "while the connection is open", sticky, nodes[1:]...)
				closes(&c)
				nodes[1].capture(c)
				time.Sleep(timeout + time.Second)
				wantNoEntry(t, "a timeout after its close", sticky, nodes[1:]...)
			})
		})
	}
}
