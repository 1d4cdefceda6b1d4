package main

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/verdict"
)

// awaitStatus waits until n's status satisfies ok.
func (n *node) awaitStatus(what string, ok func(*api.Status) bool) {
	n.Helper()
	n.eventually(n.name+": "+what, func() string {
		st, err := n.status()
		if err == nil && ok(st) {
			return ""
		}
		return fmt.Sprintf("%+v, %v", st, err)
	})
}

// Weight 1 is also how a director announces an outage.
func TestDegradedStandbyOfWeightOneReplacesDeadServer(t *testing.T) {
	l := newOwnerLab(t, 2, "probe_ports = [80]", "")
	l.editConfig("[cluster]", "[cluster]\nweight = 1")
	d1, d2 := l.nodes[0], l.nodes[1]
	d2.appendTrackerConfig("[[track]]\nfile = 'DIR/NODE.weak'")
	d2.writeTrackedFile(".weak", "1")
	servers := l.startNameServers("tcp4", ":80")
	defer servers.close()
	l.startInOrder()
	d1.awaitStatus("d2 is degraded, and both show the configured weight", func(st *api.Status) bool {
		m := st.Members
		return len(m) == 2 && m[1].State == "degraded" && m[0].Weight == 1 && m[1].Weight == 1
	})
	l.awaitServedBy(d1)
	servers.stop(0)
	l.awaitServedBy(d2)
}

// awaitLevel waits until n's verdict has a level.
func (n *node) awaitLevel(want verdict.Level) {
	n.Helper()
	n.awaitStatus(fmt.Sprint("the verdict is ", want), func(st *api.Status) bool { return st.Verdict != nil && st.Verdict.Level == want })
}

// harmlessRoleScript could start a server, as far as saru knows, and does not.
const harmlessRoleScript = "[notify]\nkeepalived = '/bin/true'"

func TestLastDirectorWithRoleScriptReportsDeadServer(t *testing.T) {
	l := newOwnerLab(t, 2, "probe_ports = [80]", harmlessRoleScript)
	d1, d2 := l.nodes[0], l.nodes[1]
	servers := l.startNameServers("tcp4", ":80")
	defer servers.close()
	l.startInOrder()
	d1.awaitLevel(verdict.Healthy)
	l.stopCleanly(d2)
	d1.awaitLevel(verdict.Degraded)
	servers.stop(0)
	d1.awaitLevel(verdict.NotServed)
	servers.start(l.lab, d1, 0, "tcp4", ":80")
	d1.awaitLevel(verdict.Degraded)
}

func TestRoleScriptDoesNotHideDeadServerOfStandby(t *testing.T) {
	l := newOwnerLab(t, 2, "probe_ports = [80]", harmlessRoleScript)
	d1, d2 := l.nodes[0], l.nodes[1]
	servers := l.startNameServers("tcp4", ":80")
	defer servers.close()
	l.startInOrder()
	d1.awaitLevel(verdict.Healthy)
	// The standby's server must outlast its script for BACKUP by some seconds.
	l.checkShareStaysAt(d1, 5*time.Second)
	servers.stop(1)
	d1.awaitLevel(verdict.Degraded)
	servers.start(l.lab, d2, 1, "tcp4", ":80")
	d1.awaitLevel(verdict.Healthy)

	l.stopCleanly(d1)
	l.awaitServedBy(d2)
	servers.stop(0)
	d1.start()
	l.checkShareStaysAt(d2, 10*time.Second)
}

// The standby's last probes through d1 were refused, and say nothing about its next term.
func TestRepairedOwnerIsNotReportedAsFailingAfterFailback(t *testing.T) {
	l := newOwnerLab(t, 2, "probe_ports = [80]", harmlessRoleScript)
	d1, d2 := l.nodes[0], l.nodes[1]
	servers := l.startNameServers("tcp4", ":80")
	defer servers.close()
	l.startInOrder()
	d1.awaitLevel(verdict.Healthy)
	servers.stop(0)
	l.awaitServedBy(d2)
	l.checkShareStaysAt(d2, 2*time.Second)
	servers.start(l.lab, d1, 0, "tcp4", ":80")
	d2.awaitStatus("probes are answered through d1", func(st *api.Status) bool {
		for _, p := range st.Verdict.Problems {
			if p.Level == verdict.NotServed && p.Kind == verdict.KindClientsUnanswered {
				t.Fatalf("after the repair: %+v", p)
			}
		}
		return st.Share.Owner == "d1" && st.Members[1].ProbeStatus.Result == proberules.ViewServing.String()
	})
}

// Without probe_ports, as after a conversion, the share stays where it is.
func TestDeadServerWithoutProbePortsIsNotHealthy(t *testing.T) {
	l := newOwnerLab(t, 2, "", "")
	d1, d2 := l.nodes[0], l.nodes[1]
	servers := l.startNameServers("tcp4", ":80")
	defer servers.close()
	// Another program's port must not hide the loss.
	others := l.startNameServers("tcp4", ":2222")
	defer others.close()
	l.startInOrder()
	d2.awaitLevel(verdict.Healthy)
	l.checkShareStaysAt(d1, 5*time.Second)
	servers.stop(0)
	d2.awaitLevel(verdict.Degraded)
	l.checkShareStaysAt(d1, 3*time.Second)

	// A new run of saru learns from d2 that a server is missing, if no other port could be it.
	others.stop(0)
	l.stopCleanly(d1)
	d2.awaitStatus("d2 has the share", func(st *api.Status) bool { return st.Share.Owner == "d2" })
	for _, n := range l.nodes {
		l.must(n.sh("echo 0 >/proc/sys/net/ipv4/ip_forward"))
	}
	d1.start()
	d1.awaitStatus("the missing server is a problem", func(st *api.Status) bool {
		return st.Verdict != nil && slices.ContainsFunc(st.Verdict.Problems, func(p verdict.Problem) bool { return p.Kind == fault.SourceListener.String() })
	})
	servers.start(l.lab, d1, 0, "tcp4", ":80")
	d2.awaitLevel(verdict.Healthy)
}
