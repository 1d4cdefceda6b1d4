package mode_test

import (
	"io"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"saru/internal/command/configdir"
	"saru/internal/command/setup"
	"saru/internal/command/setup/request"
	"saru/test/lib/fixture/setuptest"
	"saru/test/lib/testnet"
)

func TestStickyFlagIsAppliedOrMentioned(t *testing.T) {
	vip, servers := request.ListFlag{"10.9.0.110:80"}, request.ListFlag{"10.9.0.21"}
	instance := setuptest.FormatInstance("A", "10.9.0.110")
	disk := setuptest.FakeDisk{
		"pair":     instance,
		"balanced": instance + setuptest.FormatServiceOn("", "", "10.9.0.2", "10.9.0.3"),
	}
	for name, c := range map[string]struct {
		r        request.Request
		answers  string
		isByAddr bool
		// note is a part of the only note that names the flag, or "" if none may.
		note string
	}{
		"proxies":                  {r: request.Request{VirtualAddrs: vip, Mode: "forward"}, isByAddr: true},
		"proxies behind a CDN":     {r: request.Request{VirtualAddrs: vip, Mode: "forward", IsNotSticky: true}},
		"proxies with the flag":    {r: request.Request{VirtualAddrs: vip, IsSticky: true}, isByAddr: true},
		"the dialog":               {answers: "10.9.0.110:80\n\nall\n", isByAddr: true},
		"the dialog with the flag": {r: request.Request{IsSticky: true}, answers: "10.9.0.110:80\n\n\n", isByAddr: true},
		"a converted pair":         {r: request.Request{ConvertFrom: "pair", Mode: "forward"}, isByAddr: true},
		"converted IPVS":           {r: request.Request{ConvertFrom: "balanced", Mode: "forward"}, isByAddr: true},
		"real servers":             {r: request.Request{VirtualAddrs: vip, Servers: servers}},
		"real servers with it":     {r: request.Request{VirtualAddrs: vip, Servers: servers, IsSticky: true}, isByAddr: true},
		"mode single":              {r: request.Request{VirtualAddrs: vip, Mode: "single"}},
		"mode single with it":      {r: request.Request{ConvertFrom: "pair", IsSticky: true}, note: "nothing in mode single"},
		"mode routed":              {r: request.Request{VirtualAddrs: vip, IsRouted: true}, note: "hash only addresses"},
		"mode routed with it":      {r: request.Request{VirtualAddrs: vip, IsRouted: true, IsSticky: true}, note: "TO DO: --sticky changes nothing"},
	} {
		c.r.Peers = request.ListFlag{"10.9.0.3"}
		files, remarks, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(disk), c.r, setuptest.DialogWithAnswers(c.answers), "/")
		must(t, err)
		shares, _ := setuptest.ParseSaruTOML(t, string(files[configdir.SaruFile]))
		notes := strings.Join(remarks, "\n")
		if (shares[0].HashedField == "src-addr") != c.isByAddr || !strings.Contains(notes, c.note) || strings.Count(notes, "--sticky") != min(len(c.note), 1) {
			t.Errorf("%s:\n%s\n%s", name, files[configdir.SaruFile], notes)
		}
	}
}

func TestStickyFlagIsNotIgnoredBesideEarlierFiles(t *testing.T) {
	t.Parallel()
	ns := setuptest.NewReleasedMachine(t)
	r := request.Request{VirtualAddrs: request.ListFlag{"10.9.0.100:80"}, Peers: request.ListFlag{"10.9.0.2"}}
	c := setup.Command{Request: r, ConfigPath: filepath.Join(t.TempDir(), configdir.SaruFile), Out: io.Discard}
	run := func() error { return c.Run(t.Context()) }
	must(t, testnet.Within(ns, run))
	c.IsSticky = true
	if err := testnet.Within(ns, run); err == nil || !strings.Contains(err.Error(), "--force") {
		t.Errorf("the flag gives %v", err)
	}
}

// convertLease returns timing.lease of a conversion, or "", and the remarks that name that key.
func convertLease(t *testing.T, disk setuptest.FakeDisk, r request.Request) (lease, remarks string) {
	t.Helper()
	files, notes, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(disk), r, nil, "/")
	must(t, err)
	if m := regexp.MustCompile(`(?m)^lease += "(.*)"`).FindSubmatch(files[configdir.SaruFile]); m != nil {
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
	instance := func(lines string) string { return setuptest.FormatInstance("A", "10.9.0.110", lines) }
	for _, c := range []struct{ name, file, mode, lease, remark string }{
		{name: "the default", file: instance(""), mode: "", lease: "3.4s", remark: "lower it"},
		{name: "any priority", file: instance("advert_int 1\npriority 20"), mode: "", lease: "3.4s", remark: "lower it"},
		{name: "version 2 has a skew below a second", file: instance("advert_int 2"), mode: "", lease: "6.4s", remark: "lower it"},
		{name: "version 2 waits at least a second", file: instance("advert_int 0.1"), mode: "", lease: "3.4s", remark: "lower it"},
		{name: "version 2 rounds to seconds", file: instance("advert_int 1.5"), mode: "", lease: "6.4s", remark: "lower it"},
		{name: "version 3 has a skew below an advert", file: instance("advert_int 2\nversion 3"), mode: "", lease: "6.8s", remark: "lower it"},
		{name: "the global version", file: "global_defs {\nvrrp_version 3\n}\n" + instance("advert_int 0.5"), mode: "", lease: "1.7s", remark: "lower it"},
		{name: "IPv6 has version 3", file: setuptest.FormatInstance("A", "2001:db8::110/64", "advert_int 0.5"), mode: "", lease: "1.7s", remark: "lower it"},
		{name: "more adverts", file: "global_defs {\nvrrp_down_timer_adverts 5\n}\n" + instance(""), mode: "", lease: "5.4s", remark: "lower it"},
		{name: "fewer adverts", file: "global_defs {\nvrrp_down_timer_adverts 5\n}\n" + instance("down_timer_adverts 2"), mode: "", lease: "2.4s", remark: "lower it"},
		{name: "a wrong value", file: instance("advert_int soon"), mode: "", lease: "3.4s", remark: "lower it"},
		{name: "beyond the limit", file: instance("advert_int 5"), mode: "", lease: "10s", remark: "waited 15.4s"},
		{name: "within the default lease", file: instance("advert_int 0.05\nversion 3"), mode: "", lease: "", remark: ""},
		{name: "two shares", file: instance("") + setuptest.FormatInstance("B", "10.9.0.111", "advert_int 2"), mode: "", lease: "6.4s", remark: "vrrp_instance A failed over after 3.4s"},
		{name: "all directors have a server", file: instance(""), mode: "flood", lease: "3.4s", remark: "lower it"},
		{name: "all directors balance", file: setuptest.FormatInstance("A", "10.9.0.100", "") + setuptest.VirtualServer, mode: "flood", lease: "", remark: "waited 3.4s"},
	} {
		lease, remarks := convertLease(t, setuptest.FakeDisk{"k": c.file}, request.Request{ConvertFrom: "k", Peers: request.ListFlag{"wendy"}, Mode: c.mode})
		if lease != c.lease || !strings.Contains(remarks, c.remark) || c.remark == "" && remarks != "" {
			t.Errorf("%s: the lease is %q, want %q and %q in:\n%s", c.name, lease, c.lease, c.remark, remarks)
		}
	}
}

func TestConversionKeepsHeartbeatsDeadtime(t *testing.T) {
	for _, c := range []struct{ line, lease, remark string }{
		{line: "deadtime 5", lease: "5s", remark: "lower it"},
		{line: "deadtime 1500ms", lease: "1.5s", remark: "lower it"},
		{line: "deadtime 2.5sec", lease: "2.5s", remark: "lower it"},
		{line: "deadtime 0.3", lease: "", remark: ""},
		{line: "deadtime 2min", lease: "10s", remark: "waited 2m0s"},
		{line: "deadtime never", lease: "10s", remark: "waited 30s"},
		{line: "", lease: "10s", remark: "waited 30s"},
	} {
		disk := setuptest.FakeDisk{"/etc/ha.d/ha.cf": "node walter wendy\nbcast eth0\n" + c.line + "\n", "/etc/ha.d/haresources": "walter 10.9.0.110\n"}
		lease, remarks := convertLease(t, disk, request.Request{ConvertFrom: "/etc/ha.d/ha.cf"})
		if lease != c.lease || !strings.Contains(remarks, c.remark) || c.remark == "" && remarks != "" {
			t.Errorf("%q: the lease is %q, want %q and %q in:\n%s", c.line, lease, c.lease, c.remark, remarks)
		}
	}
}

func TestOnlyLocalServersGetTolerantLease(t *testing.T) {
	for _, c := range []struct{ mode, target, want string }{{mode: "single", target: "local", want: "3.4s"}, {mode: "single", target: "ipvs", want: ""}, {mode: "forward", target: "local", want: "3.4s"}, {mode: "forward", target: "ipvs", want: ""}} {
		r := request.Request{VirtualAddrs: request.ListFlag{"10.9.0.110"}, Peers: request.ListFlag{"wendy"}, Mode: c.mode, Target: c.target}
		if lease, remarks := convertLease(t, setuptest.FakeDisk{}, r); lease != c.want || (remarks == "") != (c.want == "") {
			t.Errorf("%+v: the lease is %q, with the remarks %q", c, lease, remarks)
		}
	}
}

func TestCallsOfLocalServersFailOverOrAreNamed(t *testing.T) {
	const ownCalls, onOwner = "only its own server", `= "owner"` + "\n"
	for name, c := range map[string]struct {
		request             request.Request
		mode, present, want string
		lacksARPFilter      bool
	}{
		"direct routing":           {request: request.Request{Servers: request.ListFlag{"10.9.0.21"}}},
		"proxies on all":           {mode: "forward", want: ownCalls},
		"a proxy on one":           {mode: "single", want: onOwner},
		"the same again":           {mode: "single", present: "\n[share]\nmode = 'single'\nlocal = 'owner'", want: onOwner},
		"an earlier file":          {mode: "single", present: "\n[share]\nmode = 'single'", want: ownCalls},
		"a kernel that is too old": {mode: "single", lacksARPFilter: true, want: ownCalls},
	} {
		r := c.request
		r.VirtualAddrs = request.ListFlag{"10.9.0.110:80"}
		r.Peers = request.ListFlag{"wendy"}
		r.Mode = c.mode
		m := setuptest.NewMachine(setuptest.FakeDisk{"/saru.toml": c.present})
		m.CanFilterARP = func() bool { return !c.lacksARPFilter }
		files, remarks, err := setuptest.GenerateFiles(t.Context(), m, r, nil, "/")
		must(t, err)
		got := string(files[configdir.SaruFile]) + strings.Join(remarks, "; ")
		for _, text := range []string{ownCalls, onOwner} {
			if strings.Contains(got, text) != (text == c.want) {
				t.Errorf("%s: want only %q, and got\n%s", name, c.want, got)
			}
		}
	}
}
