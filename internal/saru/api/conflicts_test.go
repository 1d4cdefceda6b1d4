package api

import (
	"strings"
	"testing"

	"saru/internal/saru/verdict"
)

func TestConflictsOfOneHostAreOneProblemWithRemedyForRealServers(t *testing.T) {
	st := healthyStatus()
	st.AddressConflicts = []AddressConflict{
		{Addr: "10.9.0.101", MAC: "02:00:00:00:00:07", HostAddr: "10.9.0.22"},
		{Addr: "2001:db8::1", MAC: "02:00:00:00:00:08"},
		{Addr: "10.9.0.100", MAC: "02:00:00:00:00:07"},
		{Addr: "10.9.0.102", MAC: "02:00:00:00:00:07", HasEnded: true},
	}
	all := st.ClusterVerdict().Problems
	if len(all) != 2 {
		t.Fatalf("%+v", all)
	}
	if p := all[0]; !strings.HasPrefix(p.Cause, "10.9.0.22 at 02:00:00:00:00:07 claims 10.9.0.100 and 10.9.0.101 but") ||
		!strings.Contains(p.Remedy, "arp_ignore=1") || !strings.Contains(p.Remedy, "VRRP") {
		t.Errorf("IPv4: %s", p.Text())
	}
	if p := all[1]; strings.Contains(p.Remedy, "arp") || !strings.Contains(p.Remedy, "on lo") {
		t.Errorf("IPv6: %s", p.Text())
	}
}

func TestTableCallsRunningForeignDirectorRejected(t *testing.T) {
	st := healthyStatus()
	st.Members[1].State = "left"
	st.Verdict = &verdict.Verdict{Missing: []verdict.MissingNode{{Name: st.Members[1].Name, State: verdict.NodeRejected}}}
	if nodes := st.ListNodes(&ShareSummary{Share: st.Share, Members: st.Members}); nodes[1].State != "rejected" {
		t.Errorf("%+v", nodes[1])
	}
}
