package shares_test

import (
	"strings"
	"testing"

	"saru/internal/command/setup/request"
	"saru/test/lib/fixture/setuptest"
)

// The cases follow vrrp_complete_instance in keepalived's vrrp.c.
func TestOwnPortsStayClosedWhereKeepalivedDroppedPackets(t *testing.T) {
	for _, c := range []struct {
		globals, own string
		isClosed     bool
		task         string
	}{
		{},
		{own: "no_accept", isClosed: true},
		{own: "no_accept\naccept"},
		{own: "strict_mode", isClosed: true},
		{globals: "vrrp_strict", isClosed: true},
		{globals: "vrrp_strict", own: "strict_mode off"},
		{globals: "vrrp_strict", own: "accept", isClosed: true},
		{globals: "vrrp_strict", own: "accept\nversion 3"},
		{globals: "vrrp_strict", own: "priority 255", task: "TO DO: A accepted packets only because of its priority 255"},
		{globals: "vrrp_strict\nvrrp_iptables", isClosed: true, task: "with vrrp_iptables"},
		{globals: "vrrp_iptables"},
	} {
		text := "global_defs {\n" + c.globals + "\n}\n" + setuptest.FormatInstance("A", "10.9.0.110/24", c.own) +
			setuptest.FormatServiceOn("", "", "10.9.0.21")
		for _, r := range []request.Request{{}, {Mode: "forward"}, {IsRouted: true}} {
			file, remarks := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{}), r, text)
			shares, _ := setuptest.ParseSaruTOML(t, file)
			isClosed := shares[0].Accept != nil && !*shares[0].Accept
			if isClosed != c.isClosed || strings.Contains(remarks, "own ports") != (c.task != "") || !strings.Contains(remarks, c.task) {
				t.Errorf("%+v with %+v gives\n%s\n%s", c, r, file, remarks)
			}
		}
	}
}

func TestStrictestInstanceOfAShareClosesItsPorts(t *testing.T) {
	open, closed := setuptest.FormatInstance("A", "10.9.0.110", "priority 150"), setuptest.FormatInstance("B", "10.9.0.111", "no_accept")
	const task = "TO DO: the directors' own ports are now closed at the addresses of A, because"
	for _, c := range []struct {
		mode    string
		files   []string
		hasTask bool
	}{
		{"", []string{open + closed, open + closed}, false},
		{"forward", []string{open + closed, open + closed}, true},
		{"", []string{open, setuptest.FormatInstance("A", "10.9.0.110", "no_accept")}, true},
	} {
		file, remarks := setuptest.ConvertAllInMode(t, c.mode, c.files...)
		if strings.Count(file, "\naccept ") != 1 || strings.Contains(remarks, task) != c.hasTask {
			t.Errorf("%+v gives\n%s\n%s", c, file, remarks)
		}
	}
}
