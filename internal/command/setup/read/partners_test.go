package read_test

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"saru/internal/base/printable"
	"saru/internal/command/configdir"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/transfer"
	"saru/internal/saru/settings"
	"saru/test/lib/fixture/setuptest"
)

func TestOrderAndFailbackFollowFromAllPriorities(t *testing.T) {
	for lines, want := range map[string]string{
		"priority 150|priority 120":                                       "[10.9.0.2] true 0s",
		"state MASTER\npriority 100|state BACKUP\npriority 120":           "[10.9.0.3] true 0s",
		"state MASTER\npriority 100|state BACKUP\npriority 100":           "[] false 0s",
		"priority 150\nnopreempt|priority 120":                            "[10.9.0.2] false 0s",
		"priority 120\nnopreempt|priority 150":                            "[10.9.0.3] true 0s",
		"priority 120|priority 150\npreempt_delay 9":                      "[10.9.0.3] true 9s",
		"priority 120|priority 100\ntrack_interface {\neth1 weight 30\n}": "[10.9.0.3] true 0s",
		"priority 120|priority 100|priority 150":                          "[10.9.0.4 10.9.0.2] true 0s",
		"priority 120|priority 100|priority 100":                          "[10.9.0.2] true 0s",
		"priority 120|priority 120|priority 100":                          "[10.9.0.2 10.9.0.3] true 0s, noted",
	} {
		var texts []string
		for i, own := range strings.Split(lines, "|") {
			texts = append(texts, setuptest.FormatInstance(fmt.Sprint("I", i), "10.9.0.100", own))
		}
		file, remarks := setuptest.ConvertAll(t, texts...)
		shares, _ := setuptest.ParseSaruTOML(t, file)
		got := fmt.Sprint(shares[0].PreferredOwners, *shares[0].Failback, shares[0].FailbackDelay.Std())
		if strings.Contains(remarks, "in different ways") {
			got += ", noted"
		}
		if got != want || strings.Contains(remarks, "assumed") || strings.Contains(remarks, setuptest.TaskPrefix) {
			t.Errorf("%q: got %s, want %s\n%s", lines, got, want, remarks)
		}
	}
}

// The import converts the partner's file alone, so it is an independent judge of the partner's sections.
func TestEachDirectorKeepsWhatOnlyItsFileHas(t *testing.T) {
	format := func(line string) string {
		return "vrrp_script a {\nscript \"/bin/probe a\"\n}\nvrrp_script b {\nscript \"/bin/probe b\"\n}\n" + setuptest.FormatInstance("A", "10.9.0.110", line)
	}
	texts := []string{
		format(""),
		strings.Replace(format(""), "eth0", "eth7", 1),
		strings.Replace(format(""), "10.9.0.110", "10.9.0.110/24 label eth0:1", 1),
		format(`notify_master "/bin/follow 10.9.0.2"`),
		format(`notify_master "/bin/follow 10.9.0.3"`),
		format("virtual_routes {\n10.7.0.0/16 via 10.9.0.1\n}"),
		format("track_script {\na\n}"),
		format("track_script {\na\nb\n}"),
	}
	for _, first := range texts {
		for _, second := range texts {
			disk := setuptest.SampleScripts()
			disk["/bin/probe"] = "#!/bin/sh\n"
			disk["d1"] = first
			disk["d2"] = second
			m := setuptest.NewMachine(disk)
			files, _, err := setuptest.GenerateFiles(t.Context(), m, setuptest.RequestFrom(t, "d1", "10.9.0.3=d2"), nil, "/etc/saru")
			must(t, err)
			if hasOwn := strings.Contains(string(files[configdir.SaruFile]), "directors = "); hasOwn != (first != second) {
				t.Errorf("%s%s\ngive\n%s", first, second, files)
			}
			for address, text := range map[string]string{"10.9.0.2/24": first, "10.9.0.3/24": second} {
				disk[machine.KeepalivedPath] = text
				m.Addresses = []machine.Addr{{Prefix: netip.MustParsePrefix(address), Device: "eth0"}}
				if remarks := transfer.CompareWithOwnConfig(t.Context(), m, files, "/etc/saru"); len(remarks) > 0 {
					t.Fatalf("on %s: %v\n%s", address, remarks, files)
				}
			}
		}
	}
}

func TestDifferentVirtualServersAreNamed(t *testing.T) {
	format := func(scheduler string, servers ...string) string {
		text := setuptest.FormatInstance("A", "10.9.0.100") + "virtual_server 10.9.0.100 80 {\nprotocol TCP\nlb_kind DR\nlb_algo " + scheduler + "\n"
		for _, server := range servers {
			text += "real_server 10.9.0." + server + " 80 {\nTCP_CHECK {\n}\n}\n"
		}
		return text + "}\n"
	}
	farm := format("rr", "21", "22")
	for _, c := range []struct{ own, theirs, want string }{
		{own: farm, theirs: format("rr", "22", "21"), want: ""},
		{own: format("rr", "2"), theirs: format("rr", "3"), want: ""},
		{own: format("rr", "2"), theirs: format("rr", "2"), want: "not answering"},
		{own: farm, theirs: format("wlc", "21", "22"), want: "in the scheduler of"},
		{own: farm, theirs: format("rr", "21"), want: "in the servers of"},
		{own: farm, theirs: format("rr", "21", "23"), want: "TO DO: the server 10.9.0.23:80"},
		{own: farm, theirs: strings.Replace(farm, "TCP_CHECK {", "TCP_CHECK {\nconnect_port 81", 1), want: "in the checks of"},
		{own: farm, theirs: setuptest.FormatInstance("A", "10.9.0.100"), want: "in lacking"},
		{own: setuptest.FormatInstance("A", "10.9.0.100"), theirs: farm, want: "convert on that director"},
	} {
		if _, remarks := setuptest.ConvertAll(t, c.own, c.theirs); !strings.Contains(remarks, c.want) || c.want == "" && strings.Contains(remarks, "d2:") {
			t.Errorf("want %q in\n%s", c.want, remarks)
		}
	}
}

func TestFilesWithoutDirectorsFollowThePeers(t *testing.T) {
	disk := setuptest.FakeDisk{}
	for _, priority := range []string{"90", "100", "110"} {
		disk[priority] = setuptest.FormatInstance("A", "10.9.0.100", "priority "+priority)
	}
	r := setuptest.RequestFrom(t, "90", "110", "100")
	r.Peers = request.ListFlag{"10.9.0.4", "wendy"}
	files, _, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(disk), r, nil, "/etc/saru")
	if !strings.Contains(string(files[configdir.SaruFile]), `prefer    = ["10.9.0.4", "10.9.0.3"]`) {
		t.Errorf("%s, %v", files, err)
	}
}

func TestPartnersFileIsReadAsOnItsDirectorOrRefused(t *testing.T) {
	low, high := setuptest.FormatInstance("A", "10.9.0.100", "priority 90"), setuptest.FormatInstance("A", "10.9.0.100", "priority 150")
	other := setuptest.FormatInstance("B", "10.9.0.111")
	const include, prefersPartner = "include /etc/keepalived/part\n", `prefer    = ["10.9.0.3"]`
	disk := setuptest.FakeDisk{
		"k": low, "a=b": low, "high": high, "other": other, "more": high + other,
		"/etc/keepalived/part": low, "/copy/k": include, "/copy/part": high, "/bare/k": include, "beside": "include k\n",
		"ids":      setuptest.FormatInstance("A", "10.9.0.100", "@wendy priority 150"),
		"unicast":  setuptest.FormatInstance("A", "10.9.0.100", "unicast_peer {\n192.168.6.3\n}"),
		"wide":     setuptest.FormatInstance("A", "10.9.0.100\n10.9.0.111"),
		"scripted": high + setuptest.FormatInstance("B", "10.9.0.111", "notify /bin/b"),
		"partly":   high + "include /etc/keepalived/more/*.conf\n",
		"deaf":     setuptest.FormatInstance("A", "10.9.0.100", "virtual_router_id 9"),
		"vmac":     setuptest.FormatInstance("A", "10.9.0.100", "use_vmac"),
	}
	for sources, want := range map[string]string{
		"10.9.0.3=high a=b":      prefersPartner,
		"k 10.9.0.3=/copy/k":     prefersPartner,
		"ids wendy=ids":          prefersPartner,
		"k 10.9.0.3=/bare/k":     "no instance",
		"k 10.9.0.3=beside":      "there is no copy",
		"k 10.9.0.3=ids":         "depends on its director's host name",
		"k 10.9.0.3=missing":     "does not exist",
		"k 10.9.0.3=other":       "no instance or sync group",
		"k 10.9.0.3=more":        "TO DO: vrrp_instance B is not taken",
		"more 10.9.0.3=k":        "lacks vrrp_instance B",
		"k 10.9.0.3=vmac":        "vmac:3: use_vmac",
		"k 10.9.0.3=k wendy=k":   "two files of 10.9.0.3",
		"k nobody=k":             "write DIRECTOR=FILE",
		"10.9.0.3=k":             "add this one's",
		"unicast 10.9.0.3=k":     `["192.168.6.2", "192.168.6.3"]`,
		"k unicast":              `prefer    = ["192.168.6.2"]`,
		"unicast high":           `prefer    = ["192.168.6.3"]`,
		"k 10.9.0.3=wide":        "TO DO: 10.9.0.111, which only 10.9.0.3 has",
		"wide 10.9.0.3=k":        "k:1: vrrp_instance A of 10.9.0.3 has other addresses",
		"more 10.9.0.3=wide":     "the order is guessed",
		"wide 10.9.0.3=scripted": "group the instances alike",
		"k high":                 "nothing shows whose file high is",
		"k 10.9.0.3=partly":      "its includes (*.conf) are taken to equal",
		"k 10.9.0.3=deaf":        "virtual_router_id differs",
	} {
		files, remarks, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(disk), setuptest.RequestFrom(t, strings.Fields(sources)...), nil, "/etc/saru")
		if got := fmt.Sprint(string(files[configdir.SaruFile]), remarks, err); !strings.Contains(got, want) {
			t.Errorf("%s: want %q in\n%s", sources, want, got)
		}
	}
}

func TestEachDirectorKeepsItsWayToPreemptBesideWeights(t *testing.T) {
	const weighted = "track_interface {\neth1 weight -60\n}"
	file, _ := setuptest.ConvertAll(t, setuptest.FormatInstance("A", "10.9.0.100", "priority 150\nnopreempt", weighted), setuptest.FormatInstance("A", "10.9.0.100", "preempt_delay 9", weighted))
	shares, _ := setuptest.ParseSaruTOML(t, file)
	theirs := shares[0].ApplyOverrides(netip.MustParseAddr("10.9.0.3"))
	if got := fmt.Sprint(*shares[0].Failback, *theirs.Failback, theirs.FailbackDelay.Std()); got != "false true 9s" {
		t.Errorf("got %s from\n%s", got, file)
	}
}

func TestOnlyAConditionOnNoDirectorIsNamed(t *testing.T) {
	disk := setuptest.FakeDisk{"k": setuptest.FormatInstance("A", "10.9.0.100", "@walter priority 90\n@wendy priority 150\n@^wendy nopreempt\n@other priority 1")}
	_, remarks, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(disk), setuptest.RequestFrom(t, "k", "wendy=k"), nil, "/etc/saru")
	must(t, err)
	got := strings.Join(remarks, "\n")
	if named := strings.Count(got, "@other"); named == 0 || named != strings.Count(got, "@") {
		t.Error(got)
	}
}

func TestPartnerKeepsItsInterfaceWhenSharesAreMerged(t *testing.T) {
	var own string
	for i := range settings.MaxShares + 2 {
		own += setuptest.FormatInstance(fmt.Sprint("I", i), fmt.Sprint("10.9.0.", 110+i), "priority 150")
	}
	file, remarks := setuptest.ConvertAll(t, own, strings.NewReplacer("priority 150", "priority 100", "eth0", "eth7").Replace(own))
	if strings.Count(file, `"eth7"`) != settings.MaxShares || strings.Contains(remarks, setuptest.TaskPrefix) {
		t.Errorf("%s\n%s", file, remarks)
	}
}

func TestAddedAddressIsOnEachDirectorsOwnInterface(t *testing.T) {
	plain := setuptest.FormatInstance("A", "10.9.0.110")
	const service = "virtual_server 10.9.0.%d 80 {\nprotocol TCP\nlb_kind DR\nreal_server 10.9.0.21 80 {\n}\n}\n"
	for _, c := range []struct{ name, text, theirs, addrs, mode string }{
		{name: "added last", text: plain, addrs: "10.9.0.110 10.9.0.111", mode: "single"},
		{name: "added first", text: plain, addrs: "10.9.0.111 10.9.0.110", mode: "single"},
		{name: "replaced", text: plain, addrs: "10.9.0.111", mode: "single"},
		{name: "VRRP on another link", text: strings.NewReplacer("eth0", "eth1", "110", "110 dev eth0").Replace(plain), addrs: "10.9.0.110 10.9.0.111", mode: "single"},
		{name: "only the partner has VRRP on another link", text: plain, theirs: strings.NewReplacer("eth0", "ens5", "110", "110 dev ens4").Replace(plain), addrs: "10.9.0.110 10.9.0.111", mode: "single"},
		{name: "services", text: plain + fmt.Sprintf(service, 110) + fmt.Sprintf(service, 111), addrs: "10.9.0.110 10.9.0.111", mode: "forward"},
	} {
		r := setuptest.RequestFrom(t, "d1", "10.9.0.3=d2")
		r.VirtualAddrs = strings.Fields(c.addrs)
		r.Mode = c.mode
		disk := setuptest.FakeDisk{"d1": c.text, "d2": cmp.Or(c.theirs, strings.ReplaceAll(c.text, "eth0", "ens4"))}
		files, remarks, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(disk), r, nil, "/etc/saru")
		must(t, err)
		s := files.PeekSections().SelectDirector(netip.MustParseAddr("10.9.0.3")).Shares[0]
		if s.Interface != "ens4" || strings.Join(s.Addresses, " ") != c.addrs || s.Mode != c.mode {
			t.Errorf("%s: the partner has %q on %s in mode %s, want %s on ens4 in mode %s\n%s", c.name, s.Addresses, s.Interface, s.Mode, c.addrs, c.mode, remarks)
		}
	}
}

func TestFilesThatFormedNoPairAreNamed(t *testing.T) {
	auth := func(password string) string { return "authentication {\nauth_type PASS\nauth_pass " + password + "\n}" }
	const there = "unicast_src_ip 10.9.0.2\nunicast_peer {\n10.9.0.3\n}"
	const back = "unicast_src_ip 10.9.0.3\nunicast_peer {\n10.9.0.2\n}"
	for _, c := range []struct{ own, theirs, want string }{
		{own: auth("secret1"), theirs: auth("secret2"), want: "auth_pass differs"},
		{own: auth("secret781"), theirs: auth("secret782"), want: ""},
		{own: auth("secret1") + "\nversion 3", theirs: "version 3", want: ""},
		{own: auth("secret1"), theirs: "", want: "auth_type differs"},
		{own: "virtual_router_id 1", theirs: "virtual_router_id 2", want: "virtual_router_id differs"},
		{own: "advert_int 0.5", theirs: "advert_int 1", want: ""},
		{own: there, theirs: back, want: ""},
		{own: there, theirs: there, want: "do not fit"},
		{own: there, theirs: "", want: "do not fit"},
	} {
		_, remarks := setuptest.ConvertAll(t, setuptest.FormatInstance("A", "10.9.0.110", c.own), setuptest.FormatInstance("B", "10.9.0.110", c.theirs))
		if !strings.Contains(remarks, c.want) || strings.Contains(remarks, "; now ") != (c.want != "") || strings.Contains(remarks, "secret") {
			t.Errorf("%+v:\n%s", c, remarks)
		}
	}
}

func TestCheckThatKeepalivedRunsPasses(t *testing.T) {
	path := setuptest.WriteCheckScript(t, "#!/bin/sh", "  ls /var/run/keepalived.pid\n[ $? = 0 ] || systemctl stop keepalived")
	command, remarks := setuptest.ConvertCheck(t, "script "+path)
	if _, status := setuptest.RunCommandLine(t, command); status != 0 || strings.Contains(remarks, "uses keepalived") {
		t.Errorf("%s: status %d\n%s", command, status, remarks)
	}
}

func TestPartnersScriptIsReadFromTheCopyOfItsFolder(t *testing.T) {
	text := "vrrp_script s {\nscript /opt/s\n}\n" + setuptest.FormatInstance("A", "10.9.0.110", "track_script {\ns\n}")
	const own, theirs = "#!/bin/sh\na || pkill keepalived\n", "#!/bin/sh\nb\n"
	disk := setuptest.FakeDisk{machine.KeepalivedPath: text, "/opt/s": own, "/d2/keepalived.conf": text}
	partner := setuptest.NewMachine(setuptest.FakeDisk{machine.KeepalivedPath: text, "/opt/s": theirs})
	partner.Addresses = []machine.Addr{{Prefix: netip.MustParsePrefix("10.9.0.3/24"), Device: "eth0"}}
	compare := func() string {
		files, _, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(disk), setuptest.RequestFrom(t, machine.KeepalivedPath, "10.9.0.3=/d2/keepalived.conf"), nil, "/etc/saru")
		must(t, err)
		return strings.Join(printable.Strings(transfer.CompareWithOwnConfig(t.Context(), partner, files, "/etc/saru")), "\n")
	}
	if task := compare(); !strings.Contains(task, "10.9.0.3:/opt/s 10.9.0.3 && ") || !strings.Contains(task, "--from 10.9.0.3=10.9.0.3/keepalived.conf") {
		t.Errorf("without the copy: %s", task)
	}
	disk["/d2/s"] = theirs
	if task := compare(); task != "" {
		t.Errorf("with the copy: %s", task)
	}
}

func TestOldNameOfRetryCountsOnlyWhereKeepalivedKnowsIt(t *testing.T) {
	for checker, counts := range map[string]bool{"TCP_CHECK {": false, "HTTP_GET {\nurl {\npath /\n}": true} {
		text := setuptest.FormatInstance("A", "10.9.0.100") + "virtual_server 10.9.0.100 80 {\nprotocol TCP\nlb_kind DR\nreal_server 10.9.0.21 80 {\n" + checker + "\nnb_get_retry 76\n}\n}\n}\n"
		files, _, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(setuptest.FakeDisk{"k": text}), request.Request{ConvertFrom: "k", Peers: request.ListFlag{"10.9.0.3"}}, nil, "/etc/saru")
		must(t, err)
		if file := string(files[configdir.CheckdFile]); strings.Contains(file, "= 77") != counts {
			t.Error(file)
		}
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
