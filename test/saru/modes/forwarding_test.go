package main

import (
	"fmt"
	"testing"
	"time"

	"saru/test/need"
)

// The master answers its own clients and probes, but what it forwards is lost. No router passes
// probes on.
func TestMasterThatDoesNotForwardIsReported(t *testing.T) {
	for _, c := range []struct {
		name, keys string
		ipv6       bool
	}{
		{"IPv4", "", false},
		{"IPv6", "", true},
		{"nftables", `backend = "nftables"`, false},
		{"nfqueue", nfqueueKey, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.name != "IPv4" {
				need.LongCase(t)
			}
			t.Parallel()
			s := newGraySite(t, graySiteOptions{shareKeys: forwardModeKey + "\n" + c.keys, ipv6: c.ipv6})
			master, other := s.startAndAwaitProbes()
			// This is long enough for a false alarm.
			time.Sleep(5 * time.Second)
			s.checkNoLANFaults()
			match := fmt.Sprintf("ip daddr %s ip saddr != %s", vip4, master.addr)
			if c.ipv6 {
				match = fmt.Sprintf("ip6 daddr %s ip6 saddr != 2001:db8:9::%s", s.addrs.vip, master.addr[len("10.9.0."):])
			}
			s.dropAtSwitch("ingress", match, master)
			other.awaitLANFault("the master " + master.name + " does not pass")
			s.stopDropping()
			other.awaitLANFault()
			s.awaitAllClientsServed()
		})
	}
}
