package setup

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"saru/internal/saru/settings"
)

func requestFrom(t *testing.T, sources ...string) (r Request) {
	for _, source := range sources {
		must(t, r.FromFlag().Set(source))
	}
	return r
}

// convertAll converts the files of 10.9.0.2, 10.9.0.3 and so on, on the first of these directors.
func convertAll(t *testing.T, texts ...string) (file, remarks string) {
	t.Helper()
	disk := sampleScripts()
	var sources []string
	for i, text := range texts {
		disk[fmt.Sprint("d", i+1)] = text
		sources = append(sources, fmt.Sprintf("10.9.0.%d=d%d", i+2, i+1))
	}
	files, all, err := GenerateFiles(t.Context(), newMachine(disk), requestFrom(t, sources...), nil, "/etc/saru")
	must(t, err)
	return string(files[saruFileName]), strings.Join(all, "\n")
}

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
			texts = append(texts, formatInstance(fmt.Sprint("I", i), "10.9.0.100", own))
		}
		file, remarks := convertAll(t, texts...)
		shares, _ := parseSaruTOML(t, file)
		got := fmt.Sprint(shares[0].PreferredOwners, *shares[0].Failback, shares[0].FailbackDelay.Std())
		if strings.Contains(remarks, "in different ways") {
			got += ", noted"
		}
		if got != want || strings.Contains(remarks, "assumed") || strings.Contains(remarks, taskPrefix) {
			t.Errorf("%q: got %s, want %s\n%s", lines, got, want, remarks)
		}
	}
}

func TestNoGuessedGatewayChoosesTheMode(t *testing.T) {
	text := readKeepalivedSamples(t)["testdata/keepalived/nat-pair"]
	fromBoth, _ := convertAll(t, text, text)
	fromOne, _ := convertKeepalived(t, newMachine(fakeDisk{}), Request{}, text)
	if !strings.Contains(fromBoth, `"single"`) || !strings.Contains(fromOne, `"single"`) {
		t.Error(fromBoth, fromOne)
	}
	// Up to 0.3.0 the line without --gateway gave this file, which must not be in its way.
	present, _ := convertKeepalived(t, newMachine(fakeDisk{}), Request{NATGateway: "192.168.6.1"}, text)
	again, _ := convertKeepalived(t, newMachine(fakeDisk{"/etc/saru/saru.toml": present}), Request{}, text)
	if again != present || !strings.Contains(present, "[share.inside]") {
		t.Errorf("got\n%s\nwant\n%s", again, present)
	}
}

// The import converts the partner's file alone, so it is an independent judge of the partner's sections.
func TestEachDirectorKeepsWhatOnlyItsFileHas(t *testing.T) {
	format := func(line string) string {
		return "vrrp_script a {\nscript \"/bin/probe a\"\n}\nvrrp_script b {\nscript \"/bin/probe b\"\n}\n" + formatInstance("A", "10.9.0.110", line)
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
			disk := sampleScripts()
			disk["/bin/probe"] = "#!/bin/sh\n"
			disk["d1"] = first
			disk["d2"] = second
			m := newMachine(disk)
			files, _, err := GenerateFiles(t.Context(), m, requestFrom(t, "d1", "10.9.0.3=d2"), nil, "/etc/saru")
			must(t, err)
			if hasOwn := strings.Contains(string(files[saruFileName]), "directors = "); hasOwn != (first != second) {
				t.Errorf("%s%s\ngive\n%s", first, second, files)
			}
			for address, text := range map[string]string{"10.9.0.2/24": first, "10.9.0.3/24": second} {
				disk[keepalivedConfigPath] = text
				m.addresses = []interfaceAddr{{netip.MustParsePrefix(address), "eth0"}}
				if remarks := m.compareWithOwnConfig(t.Context(), files, "/etc/saru"); len(remarks) > 0 {
					t.Fatalf("on %s: %v\n%s", address, remarks, files)
				}
			}
		}
	}
}

func TestDifferentVirtualServersAreNamed(t *testing.T) {
	format := func(scheduler string, servers ...string) string {
		text := formatInstance("A", "10.9.0.100") + "virtual_server 10.9.0.100 80 {\nprotocol TCP\nlb_kind DR\nlb_algo " + scheduler + "\n"
		for _, server := range servers {
			text += "real_server 10.9.0." + server + " 80 {\nTCP_CHECK {\n}\n}\n"
		}
		return text + "}\n"
	}
	farm := format("rr", "21", "22")
	for _, c := range []struct{ own, theirs, want string }{
		{farm, format("rr", "22", "21"), ""},
		{format("rr", "2"), format("rr", "3"), ""},
		{format("rr", "2"), format("rr", "2"), "not answering"},
		{farm, format("wlc", "21", "22"), "in the scheduler of"},
		{farm, format("rr", "21"), "in the servers of"},
		{farm, format("rr", "21", "23"), "TO DO: the server 10.9.0.23:80"},
		{farm, strings.Replace(farm, "TCP_CHECK {", "TCP_CHECK {\nconnect_port 81", 1), "in the checks of"},
		{farm, formatInstance("A", "10.9.0.100"), "in lacking"},
		{formatInstance("A", "10.9.0.100"), farm, "convert on that director"},
	} {
		if _, remarks := convertAll(t, c.own, c.theirs); !strings.Contains(remarks, c.want) || c.want == "" && strings.Contains(remarks, "d2:") {
			t.Errorf("want %q in\n%s", c.want, remarks)
		}
	}
}

func TestFilesWithoutDirectorsFollowThePeers(t *testing.T) {
	disk := fakeDisk{}
	for _, priority := range []string{"90", "100", "110"} {
		disk[priority] = formatInstance("A", "10.9.0.100", "priority "+priority)
	}
	r := requestFrom(t, "90", "110", "100")
	r.Peers = ListFlag{"10.9.0.4", "wendy"}
	files, _, err := GenerateFiles(t.Context(), newMachine(disk), r, nil, "/etc/saru")
	if !strings.Contains(string(files[saruFileName]), `prefer    = ["10.9.0.4", "10.9.0.3"]`) {
		t.Errorf("%s, %v", files, err)
	}
}

func TestPartnersFileIsReadAsOnItsDirectorOrRefused(t *testing.T) {
	low, high := formatInstance("A", "10.9.0.100", "priority 90"), formatInstance("A", "10.9.0.100", "priority 150")
	other := formatInstance("B", "10.9.0.111")
	const include, prefersPartner = "include /etc/keepalived/part\n", `prefer    = ["10.9.0.3"]`
	disk := fakeDisk{
		"k": low, "a=b": low, "high": high, "other": other, "more": high + other,
		"/etc/keepalived/part": low, "/copy/k": include, "/copy/part": high, "/bare/k": include, "beside": "include k\n",
		"ids":      formatInstance("A", "10.9.0.100", "@wendy priority 150"),
		"unicast":  formatInstance("A", "10.9.0.100", "unicast_peer {\n192.168.6.3\n}"),
		"wide":     formatInstance("A", "10.9.0.100\n10.9.0.111"),
		"scripted": high + formatInstance("B", "10.9.0.111", "notify /bin/b"),
		"partly":   high + "include /etc/keepalived/more/*.conf\n",
		"deaf":     formatInstance("A", "10.9.0.100", "virtual_router_id 9"),
		"vmac":     formatInstance("A", "10.9.0.100", "use_vmac"),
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
		files, remarks, err := GenerateFiles(t.Context(), newMachine(disk), requestFrom(t, strings.Fields(sources)...), nil, "/etc/saru")
		if got := fmt.Sprint(string(files[saruFileName]), remarks, err); !strings.Contains(got, want) {
			t.Errorf("%s: want %q in\n%s", sources, want, got)
		}
	}
}

func TestEachDirectorKeepsItsWayToPreemptBesideWeights(t *testing.T) {
	const weighted = "track_interface {\neth1 weight -60\n}"
	file, _ := convertAll(t, formatInstance("A", "10.9.0.100", "priority 150\nnopreempt", weighted), formatInstance("A", "10.9.0.100", "preempt_delay 9", weighted))
	shares, _ := parseSaruTOML(t, file)
	theirs := shares[0].ApplyOverrides(netip.MustParseAddr("10.9.0.3"))
	if got := fmt.Sprint(*shares[0].Failback, *theirs.Failback, theirs.FailbackDelay.Std()); got != "false true 9s" {
		t.Errorf("got %s from\n%s", got, file)
	}
}

func TestOnlyAConditionOnNoDirectorIsNamed(t *testing.T) {
	disk := fakeDisk{"k": formatInstance("A", "10.9.0.100", "@walter priority 90\n@wendy priority 150\n@^wendy nopreempt\n@other priority 1")}
	_, remarks, err := GenerateFiles(t.Context(), newMachine(disk), requestFrom(t, "k", "wendy=k"), nil, "/etc/saru")
	must(t, err)
	got := strings.Join(remarks, "\n")
	if named := strings.Count(got, "@other"); named == 0 || named != strings.Count(got, "@") {
		t.Error(got)
	}
}

func TestPartnerKeepsItsInterfaceWhenSharesAreMerged(t *testing.T) {
	var own string
	for i := range settings.MaxShares + 2 {
		own += formatInstance(fmt.Sprint("I", i), fmt.Sprint("10.9.0.", 110+i), "priority 150")
	}
	file, remarks := convertAll(t, own, strings.NewReplacer("priority 150", "priority 100", "eth0", "eth7").Replace(own))
	if strings.Count(file, `"eth7"`) != settings.MaxShares || strings.Contains(remarks, taskPrefix) {
		t.Errorf("%s\n%s", file, remarks)
	}
}

func TestAddedAddressIsOnEachDirectorsOwnInterface(t *testing.T) {
	plain := formatInstance("A", "10.9.0.110")
	const service = "virtual_server 10.9.0.%d 80 {\nprotocol TCP\nlb_kind DR\nreal_server 10.9.0.21 80 {\n}\n}\n"
	for _, c := range []struct{ name, text, addrs, mode string }{
		{"added last", plain, "10.9.0.110 10.9.0.111", "single"},
		{"added first", plain, "10.9.0.111 10.9.0.110", "single"},
		{"replaced", plain, "10.9.0.111", "single"},
		{"VRRP on another link", strings.NewReplacer("eth0", "eth1", "110", "110 dev eth0").Replace(plain), "10.9.0.110 10.9.0.111", "single"},
		{"services", plain + fmt.Sprintf(service, 110) + fmt.Sprintf(service, 111), "10.9.0.110 10.9.0.111", "auto"},
	} {
		r := requestFrom(t, "d1", "10.9.0.3=d2")
		r.VirtualAddrs = strings.Fields(c.addrs)
		disk := fakeDisk{"d1": c.text, "d2": strings.ReplaceAll(c.text, "eth0", "ens4")}
		files, remarks, err := GenerateFiles(t.Context(), newMachine(disk), r, nil, "/etc/saru")
		must(t, err)
		s := peekConversion(files[saruFileName]).selectDirector(netip.MustParseAddr("10.9.0.3")).shares[0]
		if s.Interface != "ens4" || strings.Join(s.Addresses, " ") != c.addrs || s.Mode != c.mode {
			t.Errorf("%s: the partner has %q on %s in mode %s, want %s on ens4 in mode %s\n%s", c.name, s.Addresses, s.Interface, s.Mode, c.addrs, c.mode, remarks)
		}
	}
}

func TestAddedAddressAvoidsLinkThatPartnerHasOnlyForVRRP(t *testing.T) {
	r := requestFrom(t, "d1", "10.9.0.3=d2")
	r.VirtualAddrs = ListFlag{"10.9.0.110", "10.9.0.111"}
	own := formatInstance("A", "10.9.0.110")
	disk := fakeDisk{"d1": own, "d2": strings.NewReplacer("eth0", "ens5", "110", "110 dev ens4").Replace(own)}
	files, _, err := GenerateFiles(t.Context(), newMachine(disk), r, nil, "/etc/saru")
	must(t, err)
	s := peekConversion(files[saruFileName]).selectDirector(netip.MustParseAddr("10.9.0.3")).shares[0]
	if s.Interface != "ens4" || !slices.Equal(s.Addresses, r.VirtualAddrs) {
		t.Errorf("the partner has %q on %s, want both addresses on ens4", s.Addresses, s.Interface)
	}
}
