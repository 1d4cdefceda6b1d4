package modes

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// 'saru check' reports flooding as unknown while nobody sends. It reports yes when it hears
// another check or a director, and no when a director serves and is not heard.
func TestCheckReportsWhetherSwitchFloods(t *testing.T) {
	l := sarulab.NewFlooded(t, 2)
	d1, d2 := l.Nodes[0], l.Nodes[1]
	checkPrints := func(n *sarulab.Node, want string) {
		t.Helper()
		out, err := n.Saru("check")
		l.Must(err)
		if !strings.Contains(out, want) {
			t.Errorf("check on %s does not say %q:\n%s", n.Name, want, out)
		}
	}
	checkPrints(d1, "flooding       unknown: no host sends frames to 02:00:5e:00:01:01")
	var both errgroup.Group
	outs := make([]string, 2)
	for i, n := range l.Nodes {
		both.Go(func() (err error) {
			outs[i], err = n.Saru("check")
			return err
		})
	}
	l.Must(both.Wait())
	if !strings.Contains(outs[0], `arrive on eth0, from a check on "d2"`) && !strings.Contains(outs[1], `arrive on eth0, from a check on "d1"`) {
		t.Errorf("two checks at once said\n%s\nand\n%s", outs[0], outs[1])
	}
	d1.Start()
	l.AwaitBuckets("one serves", l.SharedBy(1))
	checkPrints(d2, "flooding       yes: frames to 02:00:5e:00:01:01, an unknown unicast address, arrive on eth0, from d1")
	l.Must(sarulab.InNamespace(d1.NS, func() error { return sarulab.SendFrameFrom(sarulab.SharedMAC) }))
	checkPrints(d2, "WARNING        no flooding: a director serves with the shared MAC")
	if st, err := d1.Status(); err != nil || len(st.RejectedPeers) > 0 || len(st.AddressConflicts) > 0 {
		t.Errorf("a check looks like a conflict or a rejected peer: %+v, %v", st, err)
	}
}

// A switch that has pruned the multicast group of an IPv6 address passes no solicitations to
// the master. The other directors report that fault.
func TestPrunedMulticastGroupIsReported(t *testing.T) {
	const vip = "2001:db8:9::100"
	l := sarulab.New(t, 2, "")
	l.EditConfig(`["10.9.0.100"]`, `["10.9.0.100", "`+vip+`"]`)
	l.RunIn(l.SwitchNS, "ip link set br0 type bridge mcast_snooping 1 mcast_mld_version 2 mcast_query_interval 100 "+
		"mcast_query_response_interval 50 mcast_startup_query_interval 50 mcast_membership_interval 250 mcast_querier 1")
	l.Start()
	st, err := l.Nodes[0].Status()
	l.Must(err)
	master, other := l.Nodes[0], l.Nodes[1]
	if st.Master == other.Name {
		master, other = other, master
	}
	lanFaults := func() string {
		st, err := other.Status()
		l.Must(err)
		return strings.Join(st.LANFaults, "; ")
	}
	// This is long enough for at least one solicitation.
	time.Sleep(6 * time.Second)
	if got := lanFaults(); got != "" {
		t.Errorf("on a LAN in order: %s", got)
	}
	l.RunIn(master.NS, "nft add table ip6 mute")
	l.RunIn(master.NS, "nft add chain ip6 mute out { type filter hook output priority 0 ; }")
	l.RunIn(master.NS, "nft add rule ip6 mute out icmpv6 type mld2-listener-report drop")
	l.Eventually("the pruned group is named", func() string {
		if got := lanFaults(); !strings.Contains(got, "no reply to neighbour solicitations for "+vip) || !strings.Contains(got, "snoop MLD") {
			return "status says " + got
		}
		return ""
	})
	l.RunIn(master.NS, "nft delete table ip6 mute")
	l.Eventually("all is well", lanFaults)
}

// A switch limits the rate of the frames that it floods to one director. That director gets
// fewer bytes than the others, and reports storm control.
func TestStormControlIsReported(t *testing.T) {
	need.Long(t)
	l := sarulab.NewFlooded(t, 2)
	l.Start()
	stop := l.StartTraffic()
	defer stop()
	l.RunIn(l.SwitchNS, "nft add table netdev storm")
	l.RunIn(l.SwitchNS, `nft add chain netdev storm out { type filter hook egress device "d2" priority 0 ; }`)
	l.RunIn(l.SwitchNS, "nft add rule netdev storm out udp dport 9000 limit rate over 1000/second burst 10 packets drop")
	l.Eventually("the policed port is named", func() string {
		st, err := l.Nodes[1].Status()
		l.Must(err)
		if got := strings.Join(st.LANFaults, "; "); !strings.Contains(got, "of the flooded traffic that d1 receives") {
			return "status says " + got
		}
		return ""
	})
	st, err := l.Nodes[0].Status()
	if err != nil || len(st.LANFaults) > 0 {
		t.Errorf("d1, which gets all, says %v (%v)", st.LANFaults, err)
	}
}

// The switch floods to no director, so no client is answered. Both directors report the cause.
func TestMissingFloodingIsReported(t *testing.T) {
	l := sarulab.NewFlooded(t, 2)
	for _, n := range l.Nodes {
		l.RunIn(l.SwitchNS, "bridge link set dev "+n.Name+" flood off")
	}
	l.Start()
	for _, n := range l.Nodes {
		l.Eventually(n.Name+" says so", func() string {
			st, err := n.Status()
			if err == nil && strings.Contains(strings.Join(st.LANFaults, "\n"), "does not flood") {
				return ""
			}
			return fmt.Sprintf("%+v, %v", st, err)
		})
	}
	for _, n := range l.Nodes {
		l.RunIn(l.SwitchNS, "bridge link set dev "+n.Name+" flood on")
	}
	l.Eventually("it is over", func() string {
		st, err := l.Nodes[0].Status()
		if err != nil {
			return err.Error()
		}
		return strings.Join(st.LANFaults, "\n")
	})
}
