package main

import (
	"net"
	"testing"
)

// A local user of d2 holds more connections to d1's gossip port than d1 allows one address.
func TestIdleConnectionsDoNotKeepRequestsOut(t *testing.T) {
	l := newLab(t, 2, "")
	d1, d2 := l.nodes[0], l.nodes[1]
	l.start()
	d2.awaitGossip("d1")
	l.must(inNamespace(d2.ns, func() error {
		for range 200 {
			c, err := net.Dial("tcp4", d1.addr+":7946")
			if err != nil {
				return err
			}
			t.Cleanup(func() { c.Close() })
		}
		return nil
	}))
	l.must(d2.command("status", "d1"))
}
