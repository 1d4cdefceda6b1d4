package main

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/vishvananda/netns"

	"saru/test/need"
)

// awaitARPRequests waits until a host has got some more requests for its address from n. The verdict
// of nftables says what becomes of these, and of all later ones.
func (n *node) awaitARPRequests(host netns.NsHandle, addr string, count int, verdict string) {
	n.Helper()
	n.run(host, fmt.Sprintf("nft add table arp %[1]s ; add chain arp %[1]s in { type filter hook input priority 0 ; } ; "+
		"add rule arp %[1]s in arp operation request arp saddr ip %s arp daddr ip %s counter %s", n.name, n.addr, addr, verdict))
	n.eventually(n.name+" asks "+addr, func() string {
		counted := regexp.MustCompile(`packets (\d+)`).FindStringSubmatch(n.run(host, "nft list table arp "+n.name))
		got, err := strconv.Atoi(counted[1])
		n.must(err)
		if got < count {
			return fmt.Sprintf("%d of %d requests", got, count)
		}
		return ""
	})
}

// A router may forward while it answers no ARP. Traffic keeps the kernel's entry valid then, as the long
// reachable time does here.
func TestRouterThatIgnoresARPKeepsItsNeighbourEntry(t *testing.T) {
	need.Native(t)
	need.Long(t)
	t.Parallel()
	s := newBadLinkSite(t, "single", "10.9.0.254")
	d1 := s.nodes[0]
	s.run(d1.ns, "sysctl -qw net.ipv4.neigh.eth0.base_reachable_time_ms=3600000")
	s.run(d1.ns, "ip neigh replace 10.9.0.254 dev eth0 use nud none")
	d1.start()
	s.awaitBuckets("d1 serves", s.sharedBy(1))
	d1.awaitARPRequests(s.neighbour, "10.9.0.254", 12, "drop")
	if entry := s.run(d1.ns, "ip neigh show 10.9.0.254"); !strings.Contains(entry, "REACHABLE") {
		t.Errorf("the router's entry is %q", entry)
	}
}

// The standby has never heard the client. Unless the owner names it, nobody answers the standby, which
// then blames its own link.
func TestStandbyServesWhenOwnerAndRouterDieTogether(t *testing.T) {
	need.Native(t)
	need.Long(t)
	t.Parallel()
	s := newBadLinkSite(t, "single", "10.9.0.254")
	owner, standby := s.nodes[0], s.nodes[1]
	client := s.newNS()
	s.plug(client, "br0", "client", "10.9.0.11")
	owner.start()
	s.awaitBuckets("d1 serves", s.sharedBy(1))
	s.run(client, "ip neigh replace "+vip4+" dev eth0 use nud none")
	s.awaitNeighbourMAC(client, vip4, owner.macOf("eth0"))
	standby.start()
	s.awaitSettledPair()
	standby.awaitARPRequests(client, "10.9.0.11", 1, "accept")

	s.run(s.switchNS, "nft add table bridge dead ; add chain bridge dead frames { type filter hook forward priority 0 ; } ; "+
		"add rule bridge dead frames iifname { d1, neighbour } drop ; add rule bridge dead frames oifname { d1, neighbour } drop")
	s.awaitNeighbourMAC(client, vip4, standby.macOf("eth0"))
}
