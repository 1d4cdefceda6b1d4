package main

import (
	"fmt"
	"testing"

	"saru/internal/saru/api"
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
