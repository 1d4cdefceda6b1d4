package modes

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"saru/test/lib/sarulab"
)

// A client reaches an IPv6 address of the share through a switch that snoops MLD, for longer
// than a group membership lasts and through a director's death. The director that 'saru
// explain' names is the one that answers.
func TestIPv6AddressIsServedThroughSnoopingSwitch(t *testing.T) {
	const vip, on = "2001:db8:9::100", "[2001:db8:9::100]:80"
	l := sarulab.NewFlooded(t, 2)
	l.EditConfig(`["10.9.0.100"]`, `["10.9.0.100", "`+vip+`"]`)
	// The times are in hundredths of a second, so memberships end 2.5 s after the last report.
	l.RunIn(l.SwitchNS, "ip link set br0 type bridge mcast_snooping 1 mcast_mld_version 2 mcast_query_interval 100 "+
		"mcast_query_response_interval 50 mcast_startup_query_interval 50 mcast_membership_interval 250 mcast_querier 1")
	for i, n := range l.Nodes {
		l.RunIn(n.NS, fmt.Sprintf("ip -6 addr add 2001:db8:9::%d/64 dev eth0 nodad", i+2))
	}
	client := l.NewNS()
	l.Plug(client, "br0", "client", "10.9.0.1")
	l.RunIn(client, "ip -6 addr add 2001:db8:9::1/64 dev eth0 nodad")
	l.Start()
	servers := l.StartNameServers("tcp6", on)
	defer servers.Close()

	if by := l.CountAnswers(client, "tcp6", "[2001:db8:9::1]", on, 30000, 30019); len(by) != 2 {
		t.Errorf("answered by %v, want both", by)
	}
	e, err := l.Nodes[1].Explain("tcp", "[2001:db8:9::1]:30100", on)
	l.Must(err)
	if by := l.CountAnswers(client, "tcp6", "[2001:db8:9::1]", on, 30100, 30100); by[e.Owner] != 1 {
		t.Errorf("answered by %v, explained as %s", by, e.Owner)
	}
	if out := l.RunIn(client, "curl -sg -m 5 http://"+on+"/"); out != "d1" && out != "d2" {
		t.Errorf("curl: %q", out)
	}
	if out := l.RunIn(client, "ip -6 neigh show "+vip); !strings.Contains(out, "02:00:5e:00:01:01") {
		t.Errorf("the client's neighbour: %s", out)
	}

	// This is longer than two memberships.
	time.Sleep(6 * time.Second)
	mdb := l.RunIn(l.SwitchNS, "bridge mdb show dev br0")
	for _, n := range l.Nodes {
		if !strings.Contains(mdb, "port "+n.Name+" grp ff02::1:ff00:100") {
			t.Errorf("%s is not in the group:\n%s", n.Name, mdb)
		}
	}
	l.RunIn(client, "ip -6 neigh flush dev eth0")
	if by := l.CountAnswers(client, "tcp6", "[2001:db8:9::1]", on, 30020, 30029); len(by) != 2 {
		t.Errorf("after a while answered by %v, want both", by)
	}
	if fdb := l.RunIn(l.SwitchNS, "bridge fdb show br br0"); strings.Contains(fdb, "02:00:5e:00:01:01") {
		t.Errorf("the switch learned the shared MAC:\n%s", fdb)
	}

	d1, d2 := l.Nodes[0], l.Nodes[1]
	d1.Kill()
	l.AwaitBuckets("taken over", l.SharedBy(1))
	l.RunIn(client, "ip -6 neigh flush dev eth0")
	if by := l.CountAnswers(client, "tcp6", "[2001:db8:9::1]", on, 30030, 30049); by["d2"] != 20 {
		t.Errorf("after d1's death answered by %v", by)
	}
	d1.Start()
	l.AwaitBuckets("back", l.SharedBy(2))
	for _, n := range []*sarulab.Node{d1, d2} {
		n.Signal(syscall.SIGTERM)
		if code := n.Wait(); code != 0 {
			t.Errorf("%s: exit status %d", n.Name, code)
		}
		if out := l.RunIn(n.NS, "ip -6 addr show dev lo"); strings.Contains(out, vip) {
			t.Errorf("%s left:\n%s", n.Name, out)
		}
		l.CheckKernelIsClean(n)
	}
}

// Whole virtual networks are served to a client that has a route to them.
func TestVirtualNetworksAreServed(t *testing.T) {
	l := sarulab.New(t, 2, "")
	l.EditConfig(`["10.9.0.100"]`, `["10.9.0.100", "2001:db8:9::100", "10.9.7.0/24", "2001:db8:7::/64"]`)
	for i, n := range l.Nodes {
		l.RunIn(n.NS, fmt.Sprintf("ip -6 addr add 2001:db8:9::%d/64 dev eth0 nodad", i+2))
	}
	client := l.NewNS()
	l.Plug(client, "br0", "client", "10.9.0.1")
	l.RunIn(client, "ip -6 addr add 2001:db8:9::1/64 dev eth0 nodad")
	l.RunIn(client, "ip route add 10.9.7.0/24 via 10.9.0.100")
	l.RunIn(client, "ip -6 route add 2001:db8:7::/64 via 2001:db8:9::100")
	l.Start()
	servers := l.StartNameServers("tcp", ":80")
	defer servers.Close()
	for _, end := range [][3]string{
		{"tcp4", "10.9.0.1", "10.9.7.33:80"}, {"tcp6", "[2001:db8:9::1]", "[2001:db8:7::abcd]:80"},
	} {
		if by := l.CountAnswers(client, end[0], end[1], end[2], 30000, 30019); len(by) != 2 {
			t.Errorf("%s answered by %v, want both", end[2], by)
		}
	}
	for _, n := range l.Nodes {
		n.Signal(syscall.SIGTERM)
		if code := n.Wait(); code != 0 {
			t.Errorf("%s: exit status %d", n.Name, code)
		}
		if out := l.RunIn(n.NS, "ip route show table all"); strings.Contains(out, "proto 201") {
			t.Errorf("%s left:\n%s", n.Name, out)
		}
	}
}
