package setup

import (
	"regexp"
	"strings"
	"testing"
)

// convertLease returns timing.lease of a conversion, or "", and the remarks that name that key.
func convertLease(t *testing.T, disk fakeDisk, r Request) (lease, remarks string) {
	t.Helper()
	files, notes, err := GenerateFiles(t.Context(), newMachine(disk), r, nil, "/")
	must(t, err)
	if m := regexp.MustCompile(`(?m)^lease += "(.*)"`).FindSubmatch(files[saruFileName]); m != nil {
		lease = string(m[1])
	}
	for _, note := range notes {
		if strings.Contains(note, "timing.lease") {
			remarks += note + "\n"
		}
	}
	return lease, remarks
}

func TestConversionKeepsKeepalivedsToleranceForSilence(t *testing.T) {
	instance := func(lines string) string { return formatInstance("A", "10.9.0.110", lines) }
	for _, c := range []struct{ name, file, mode, lease, remark string }{
		{"the default", instance(""), "", "3.4s", "lower it"},
		{"any priority", instance("advert_int 1\npriority 20"), "", "3.4s", "lower it"},
		{"version 2 has a skew below a second", instance("advert_int 2"), "", "6.4s", "lower it"},
		{"version 2 waits at least a second", instance("advert_int 0.1"), "", "3.4s", "lower it"},
		{"version 2 rounds to seconds", instance("advert_int 1.5"), "", "6.4s", "lower it"},
		{"version 3 has a skew below an advert", instance("advert_int 2\nversion 3"), "", "6.8s", "lower it"},
		{"the global version", "global_defs {\nvrrp_version 3\n}\n" + instance("advert_int 0.5"), "", "1.7s", "lower it"},
		{"IPv6 has version 3", formatInstance("A", "2001:db8::110/64", "advert_int 0.5"), "", "1.7s", "lower it"},
		{"more adverts", "global_defs {\nvrrp_down_timer_adverts 5\n}\n" + instance(""), "", "5.4s", "lower it"},
		{"fewer adverts", "global_defs {\nvrrp_down_timer_adverts 5\n}\n" + instance("down_timer_adverts 2"), "", "2.4s", "lower it"},
		{"a wrong value", instance("advert_int soon"), "", "3.4s", "lower it"},
		{"beyond the limit", instance("advert_int 5"), "", "10s", "waited 15.4s"},
		{"within the default lease", instance("advert_int 0.05\nversion 3"), "", "", ""},
		{"two shares", instance("") + formatInstance("B", "10.9.0.111", "advert_int 2"), "", "6.4s", "vrrp_instance A failed over after 3.4s"},
		{"all directors have a server", instance(""), "flood", "3.4s", "lower it"},
		{"all directors balance", formatInstance("A", "10.9.0.100", "") + virtualServer, "flood", "", "waited 3.4s"},
	} {
		lease, remarks := convertLease(t, fakeDisk{"k": c.file}, Request{ConvertFrom: "k", Peers: ListFlag{"wendy"}, Mode: c.mode})
		if lease != c.lease || !strings.Contains(remarks, c.remark) || c.remark == "" && remarks != "" {
			t.Errorf("%s: the lease is %q, want %q and %q in:\n%s", c.name, lease, c.lease, c.remark, remarks)
		}
	}
}

func TestConversionKeepsHeartbeatsDeadtime(t *testing.T) {
	for _, c := range []struct{ line, lease, remark string }{
		{"deadtime 5", "5s", "lower it"},
		{"deadtime 1500ms", "1.5s", "lower it"},
		{"deadtime 2.5sec", "2.5s", "lower it"},
		{"deadtime 0.3", "", ""},
		{"deadtime 2min", "10s", "waited 2m0s"},
		{"deadtime never", "10s", "waited 30s"},
		{"", "10s", "waited 30s"},
	} {
		disk := fakeDisk{"/etc/ha.d/ha.cf": "node walter wendy\nbcast eth0\n" + c.line + "\n", "/etc/ha.d/haresources": "walter 10.9.0.110\n"}
		lease, remarks := convertLease(t, disk, Request{ConvertFrom: "/etc/ha.d/ha.cf"})
		if lease != c.lease || !strings.Contains(remarks, c.remark) || c.remark == "" && remarks != "" {
			t.Errorf("%q: the lease is %q, want %q and %q in:\n%s", c.line, lease, c.lease, c.remark, remarks)
		}
	}
}
