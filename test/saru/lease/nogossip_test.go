package main

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"saru/test/need"
)

// findUnservedClient makes forty connections from the site's client. It returns the first
// error as a text, or "". Unlike awaitAllClientsServed it leaves the client's ARP entry alone.
func (s *graySite) findUnservedClient() string {
	err := inNamespace(s.client, func() error {
		for range 40 {
			c, err := net.DialTimeout(s.addrs.network, s.addrs.hostPort(s.addrs.vip, 80), 250*time.Millisecond)
			if err != nil {
				return err
			}
			c.Close()
		}
		return nil
	})
	if err != nil {
		return err.Error()
	}
	return ""
}

// awaitLANFault waits until the director's warnings have all of the words, for tests of wording.
// Without words it waits until there is no warning.
func (n *node) awaitLANFault(words ...string) {
	n.Helper()
	n.eventually(fmt.Sprintf("%s warns of %q", n.name, words), func() string {
		st, err := n.status()
		if err != nil {
			return err.Error()
		}
		got := strings.Join(st.LANFaults, "\n")
		ok := len(words) > 0 || got == ""
		for _, word := range words {
			ok = ok && strings.Contains(got, word)
		}
		if !ok {
			return "it warns of: " + got
		}
		return ""
	})
}

// Heartbeats alone are enough to serve all clients. The directors name the missing gossip.
func TestClientsAreServedWithoutGossip(t *testing.T) {
	for _, c := range []struct {
		mode       string
		isFirewall bool
	}{{"forward", true}, {"auto", false}, {"flood", true}, {"single", true}} {
		t.Run(c.mode, func(t *testing.T) {
			if c.mode != "forward" {
				need.LongCase(t)
			}
			t.Parallel()
			s := newGraySite(t, graySiteOptions{shareKeys: fmt.Sprintf("mode = %q", c.mode)})
			d1, d2 := s.nodes[0], s.nodes[1]
			if c.isFirewall {
				s.run(d1.ns, "nft add table ip operator { chain in { type filter hook input priority 0 ; th dport 7946 drop ; } ; "+
					"chain out { type filter hook output priority 0 ; th dport 7946 drop ; } ; }")
			} else {
				s.editConfig("join = ", "# join = ")
				// Mode auto forwards only where the switch does not flood.
				s.run(s.switchNS, "bridge link set dev d1 flood off")
			}
			if c.mode == "single" {
				s.startEach()
			} else {
				s.start()
			}
			s.eventually("all clients are served", s.findUnservedClient)
			d1.awaitLANFault("gossip", "d2", "7946")
			d2.awaitLANFault("gossip", "d1", "7946")
			s.eventually("all clients are still served", s.findUnservedClient)
			if c.isFirewall {
				s.run(d1.ns, "nft delete table ip operator")
				d1.awaitLANFault()
				d2.awaitLANFault()
			}
		})
	}
}
