package main

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"
)

// A client reaches an IPv6 address of the share through a switch that snoops MLD, for longer
// than a group membership lasts and through a director's death. The director that 'saru
// explain' names is the one that answers.
func TestIPv6AddressIsServedThroughSnoopingSwitch(t *testing.T) {
	const vip, on = "2001:db8:9::100", "[2001:db8:9::100]:80"
	l := newLab(t, 2, "")
	l.editConfig(`["10.9.0.100"]`, `["10.9.0.100", "`+vip+`"]`)
	// The times are in hundredths of a second, so memberships end 2.5 s after the last report.
	l.run(l.switchNS, "ip link set br0 type bridge mcast_snooping 1 mcast_mld_version 2 mcast_query_interval 100 "+
		"mcast_query_response_interval 50 mcast_startup_query_interval 50 mcast_membership_interval 250 mcast_querier 1")
	for i, n := range l.nodes {
		l.run(n.ns, fmt.Sprintf("ip -6 addr add 2001:db8:9::%d/64 dev eth0 nodad", i+2))
	}
	client := l.newNS()
	l.plug(client, "br0", "client", "10.9.0.1")
	l.run(client, "ip -6 addr add 2001:db8:9::1/64 dev eth0 nodad")
	l.start()
	servers := l.startNameServers("tcp6", on)
	defer servers.close()

	if by := l.countAnswers(client, "tcp6", "[2001:db8:9::1]", on, 30000, 30019); len(by) != 2 {
		t.Errorf("answered by %v, want both", by)
	}
	e, err := l.nodes[1].explain("tcp", "[2001:db8:9::1]:30100", on)
	l.must(err)
	if by := l.countAnswers(client, "tcp6", "[2001:db8:9::1]", on, 30100, 30100); by[e.Owner] != 1 {
		t.Errorf("answered by %v, explained as %s", by, e.Owner)
	}
	if out := l.run(client, "curl -sg -m 5 http://"+on+"/"); out != "d1" && out != "d2" {
		t.Errorf("curl: %q", out)
	}
	if out := l.run(client, "ip -6 neigh show "+vip); !strings.Contains(out, "02:00:5e:00:01:01") {
		t.Errorf("the client's neighbour: %s", out)
	}

	// This is longer than two memberships.
	time.Sleep(6 * time.Second)
	mdb := l.run(l.switchNS, "bridge mdb show dev br0")
	for _, n := range l.nodes {
		if !strings.Contains(mdb, "port "+n.name+" grp ff02::1:ff00:100") {
			t.Errorf("%s is not in the group:\n%s", n.name, mdb)
		}
	}
	l.run(client, "ip -6 neigh flush dev eth0")
	if by := l.countAnswers(client, "tcp6", "[2001:db8:9::1]", on, 30020, 30029); len(by) != 2 {
		t.Errorf("after a while answered by %v, want both", by)
	}
	if fdb := l.run(l.switchNS, "bridge fdb show br br0"); strings.Contains(fdb, "02:00:5e:00:01:01") {
		t.Errorf("the switch learned the shared MAC:\n%s", fdb)
	}

	d1, d2 := l.nodes[0], l.nodes[1]
	d1.signal(syscall.SIGKILL)
	d1.wait()
	l.awaitBuckets("taken over", l.sharedBy(1))
	l.run(client, "ip -6 neigh flush dev eth0")
	if by := l.countAnswers(client, "tcp6", "[2001:db8:9::1]", on, 30030, 30049); by["d2"] != 20 {
		t.Errorf("after d1's death answered by %v", by)
	}
	d1.start()
	l.awaitBuckets("back", l.sharedBy(2))
	for _, n := range []*node{d1, d2} {
		n.signal(syscall.SIGTERM)
		if code := n.wait(); code != 0 {
			t.Errorf("%s: exit status %d", n.name, code)
		}
		if out := l.run(n.ns, "ip -6 addr show dev lo"); strings.Contains(out, vip) {
			t.Errorf("%s left:\n%s", n.name, out)
		}
		l.checkKernelIsClean(n)
	}
}

// Whole virtual networks are served to a client that has a route to them.
func TestVirtualNetworksAreServed(t *testing.T) {
	l := newLab(t, 2, "")
	l.editConfig(`["10.9.0.100"]`, `["10.9.0.100", "2001:db8:9::100", "10.9.7.0/24", "2001:db8:7::/64"]`)
	for i, n := range l.nodes {
		l.run(n.ns, fmt.Sprintf("ip -6 addr add 2001:db8:9::%d/64 dev eth0 nodad", i+2))
	}
	client := l.newNS()
	l.plug(client, "br0", "client", "10.9.0.1")
	l.run(client, "ip -6 addr add 2001:db8:9::1/64 dev eth0 nodad")
	l.run(client, "ip route add 10.9.7.0/24 via 10.9.0.100")
	l.run(client, "ip -6 route add 2001:db8:7::/64 via 2001:db8:9::100")
	l.start()
	servers := l.startNameServers("tcp", ":80")
	defer servers.close()
	for _, end := range [][3]string{
		{"tcp4", "10.9.0.1", "10.9.7.33:80"}, {"tcp6", "[2001:db8:9::1]", "[2001:db8:7::abcd]:80"},
	} {
		if by := l.countAnswers(client, end[0], end[1], end[2], 30000, 30019); len(by) != 2 {
			t.Errorf("%s answered by %v, want both", end[2], by)
		}
	}
	for _, n := range l.nodes {
		n.signal(syscall.SIGTERM)
		if code := n.wait(); code != 0 {
			t.Errorf("%s: exit status %d", n.name, code)
		}
		if out := l.run(n.ns, "ip route show table all"); strings.Contains(out, "proto 201") {
			t.Errorf("%s left:\n%s", n.name, out)
		}
	}
}
