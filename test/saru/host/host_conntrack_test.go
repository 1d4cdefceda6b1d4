package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/vishvananda/netlink"

	"saru/internal/saru/api"
	"saru/internal/saru/verdict"
	"saru/test/need"
)

func (n *node) translateOutgoingTo(addr string) {
	n.Helper()
	n.run(n.ns, "nft add table ip operator { chain out { type nat hook postrouting priority 100 ; oifname eth0 snat to "+addr+" ; } ; }")
}

// The owner's answers come back to it, so nothing is wrong.
func TestDirectorWithTranslatedSourceIsKnownByItsOwnAddress(t *testing.T) {
	need.Long(t)
	l := newRemoteClientLab(t, 2, ownerKeys)
	d1, d2 := l.nodes[0], l.nodes[1]
	d1.translateOutgoingTo(vip4)
	l.startHealthy()
	l.checkVerdictStays(pace.timeout/10, verdict.Healthy)
	d2.await(func(st *api.Status) bool { return st.Members[1].Addr == d1.addr })
}

// The standby's packets come from an address that the owner has itself, so gossip fails.
func TestRemedyForTranslatedGossipWorks(t *testing.T) {
	need.Long(t)
	l := newRemoteClientLab(t, 2, ownerKeys)
	for _, n := range l.nodes {
		n.translateOutgoingTo(vip4)
	}
	l.startEach()
	l.nodes[1].await(func(st *api.Status) bool {
		return slices.ContainsFunc(st.ClusterVerdict().Problems, func(p verdict.Problem) bool { return strings.Contains(p.Remedy, "source NAT") })
	})
	var gossip netlink.ConntrackFilter
	l.must(gossip.AddProtocol(syscall.IPPROTO_UDP))
	l.must(gossip.AddPort(netlink.ConntrackOrigDstPort, 7946))
	for _, n := range l.nodes {
		n.run(n.ns, "nft insert rule ip operator out meta l4proto { tcp, udp } th dport 7946 accept")
		l.must(inNamespace(n.ns, func() error {
			_, err := netlink.ConntrackDeleteFilters(netlink.ConntrackTable, syscall.AF_INET, &gossip)
			return err
		}))
	}
	for _, n := range l.nodes {
		n.awaitVerdict(verdict.Healthy)
	}
	l.checkVerdictStays(pace.timeout/3, verdict.Healthy)
}

// The table's limit is common to all namespaces. So a file stands in for the count, and rules drop
// what a full table would: new connections of clients and of the other director.
func TestFullConntrackTableIsNamedOnAllDirectors(t *testing.T) {
	need.Long(t)
	l := newRemoteClientLab(t, 2, "mode = 'flood'")
	d1, d2 := l.nodes[0], l.nodes[1]
	count := t.TempDir() + "/count"
	l.must(os.WriteFile(count, []byte("0\n"), 0o600))
	d2.run(d2.ns, "nft add table ip full { chain in { type filter hook input priority 0 ; ct state established accept ; } ; }")
	d1.start()
	d2.startWith(nil, "unshare", "--mount", "sh", "-c", fmt.Sprintf(`mount --bind %s /proc/sys/net/netfilter/nf_conntrack_count && exec "$@"`, count), "sh")
	d1.await(hasLevel(verdict.Healthy), answersClients)

	l.must(os.WriteFile(count, []byte("2000000000\n"), 0o600))
	d2.run(d2.ns, "nft add rule ip full in tcp dport 7946 drop")
	d2.blockVIP("")
	for _, n := range l.nodes {
		n.await(func(st *api.Status) bool {
			return slices.ContainsFunc(st.ClusterVerdict().Problems, func(p verdict.Problem) bool { return strings.Contains(p.Cause, "nf_conntrack_max") })
		})
	}
}
