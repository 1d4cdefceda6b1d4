package main

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"saru/internal/saru/api"
	"saru/test/need"
)

// clientsOf returns n's view of whether clients are answered through the named director.
func (n *node) clientsOf(name string) (c api.ProbeStatus) {
	st, err := n.status()
	if err != nil {
		return c
	}
	i := slices.IndexFunc(st.Members, func(m api.MemberStatus) bool { return m.Name == name })
	if i < 0 {
		return c
	}
	return st.Members[i].ProbeStatus
}

// awaitClientsStatus waits until every director's view of the named director satisfies a
// condition.
func (l *lab) awaitClientsStatus(what, name string, is func(c api.ProbeStatus) bool) {
	l.Helper()
	l.awaitBuckets(what, func(map[string]int) bool {
		return !slices.ContainsFunc(l.nodes, func(n *node) bool { return !is(n.clientsOf(name)) })
	})
}

func isAnswered(c api.ProbeStatus) bool {
	return (c.Result == "answered" || c.Result == "reached") && !c.IsAtFault
}
func isFailing(c api.ProbeStatus) bool { return c.Result == "not answered" && c.IsAtFault }

// awaitProbing waits until all directors probe each other, with every kind of probe.
func (l *lab) awaitProbing() {
	l.Helper()
	for _, n := range l.nodes {
		l.awaitClientsStatus("clients are answered through "+n.name, n.name, isAnswered)
	}
	l.awaitBuckets("directors reset what belongs to no connection", func(map[string]int) bool {
		return !slices.ContainsFunc(l.nodes, func(n *node) bool { st, err := n.status(); return err != nil || st.ProbeCountByOutcome["reset"] == 0 })
	})
}

// blockVIP adds a firewall rule that drops the packets to the virtual address that match an
// nft expression, or all of them.
func (n *node) blockVIP(what string) {
	n.Helper()
	for _, command := range []string{
		"add table inet operator", "add chain inet operator in { type filter hook input priority 0 ; }",
		"add rule inet operator in ip daddr 10.9.0.100 " + what + " drop",
	} {
		n.lab.run(n.ns, "nft "+command)
	}
}

func (n *node) unblockVIP() {
	n.Helper()
	n.lab.run(n.ns, "nft delete table inet operator")
}

// A director keeps its share while its clients get no answer. All directors report that fault,
// and later its end. Clients are answered through the others all the time.
func TestDirectorThatDoesNotAnswerClientsIsReported(t *testing.T) {
	for _, mode := range []string{"flood", "forward"} {
		t.Run(mode, func(t *testing.T) {
			if mode == "forward" {
				need.LongCase(t)
			}
			l := newLab(t, 3, "")
			l.editConfig("[share]", fmt.Sprintf("[share]\nprobe = \"show\"\nprobe_ports = [80]\nmode = %q", mode))
			servers := l.startNameServers("tcp4", ":80")
			defer servers.close()
			l.start()
			l.awaitProbing()
			bad := l.nodes[1]
			bad.blockVIP("")
			l.awaitClientsStatus("all name it", bad.name, isFailing)
			out, err := l.nodes[0].saru("status")
			l.must(err)
			// The most senior director has 86 buckets, and the others 85.
			st, err := bad.status()
			l.must(err)
			if want := fmt.Sprintf("not served: %.0f %% of the clients get nothing through d2", float64(st.Share.OpenBuckets)*100/256); !strings.Contains(out, want) {
				t.Errorf("%q is not in\n%s", want, out)
			}
			for _, n := range []*node{l.nodes[0], l.nodes[2]} {
				if c := l.nodes[0].clientsOf(n.name); !isAnswered(c) {
					t.Errorf("of %s it says %+v", n.name, c)
				}
			}
			l.awaitBuckets("none has moved", l.sharedBy(3))
			bad.unblockVIP()
			l.awaitClientsStatus("all say that it is back", bad.name, isAnswered)
			out, err = l.nodes[2].saru("events", "--verbose")
			l.must(err)
			// Just after a move no ACK probes are sent, so the first event may blame the server instead.
			for _, want := range []string{"clients get nothing through d2: connections from d1 and d3 are ", "connections are accepted through d2 again"} {
				if strings.Count(out, want) != 1 {
					t.Errorf("%q is not among the events once:\n%s", want, out)
				}
			}
			for _, n := range l.nodes {
				if st, err := n.status(); err == nil {
					t.Logf("%s: probes %v", n.name, st.ProbeCountByOutcome)
				}
			}
		})
	}
}

// addClusterNetwork gives the directors a network of their own for gossip and heartbeats.
func (l *lab) addClusterNetwork() {
	l.Helper()
	l.addBridge("br1")
	for i, n := range l.nodes {
		l.plugInside(n.ns, "eth1", n.name+"-in", fmt.Sprintf("192.168.6.%d", i+2))
		b, err := os.ReadFile(n.conf)
		l.must(err)
		text := regexp.MustCompile(`(?m)^(bind|join) = .*`).ReplaceAllStringFunc(string(b), strings.NewReplacer("10.9.0.", "192.168.6.").Replace)
		l.must(os.WriteFile(n.conf, []byte(text), 0o600))
	}
}
