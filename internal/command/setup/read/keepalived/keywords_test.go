package keepalived_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"saru/internal/checkd/loader/keywords"
	"saru/internal/command/setup/request"
	"saru/test/lib/fixture/setuptest"
)

// keepalivedNotes converts a file of one instance, in which "|" stands for a line break.
func keepalivedNotes(t *testing.T, globals, instance, rest string) []string {
	t.Helper()
	text := "global_defs {|" + globals + "|}|vrrp_instance A {|interface eth0|virtual_ipaddress {|10.9.0.100/24|}|" + instance + "|}|" + rest
	_, notes, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(setuptest.FakeDisk{"k": strings.ReplaceAll(text, "|", "\n")}), request.Request{ConvertFrom: "k", Peers: request.ListFlag{"wendy"}, Mode: "single"}, nil, "/")
	must(t, err)
	return notes
}

func TestLostStatementsGetOneNoteAndOthersNone(t *testing.T) {
	const mail = "notification_email {|a@example.com|}|smtp_server 10.9.0.25"
	for _, rest := range []string{"", setuptest.VirtualServer} {
		usual := len(keepalivedNotes(t, "", "", rest))
		for _, c := range []struct{ globals, instance, want string }{
			{globals: "", instance: "use_vmac front0", want: "k:9: use_vmac is not taken"},
			{globals: "", instance: "no_accept", want: ""},
			{globals: "", instance: "vrf blue", want: "k:9: TO DO: vrf"},
			{globals: "", instance: "advert_int soon", want: "k:9: advert_int"},
			{globals: "", instance: "garp_master_refresh 5", want: "k:9: garp_master_refresh"},
			{globals: "", instance: "track_bfd {|peer|}", want: "k:9: TO DO: track_bfd"},
			{globals: "", instance: "nopremt", want: "k:9: nopremt is not taken: keepalived does not know it either"},
			{globals: "", instance: "vrrp_strict", want: "k:9: vrrp_strict is not taken: keepalived ignores it too in vrrp_instance"},
			{globals: "", instance: "@wendy debug", want: "k:9: @wendy is not taken"},
			{globals: "", instance: "authentication {|auth_pas secret|}", want: "k:10: auth_pas is not taken"},
			{globals: "vrrp_strict", instance: "", want: ""},
			{globals: "vrrp_startup_delay 5.5", instance: "", want: "k:2: vrrp_startup_delay"},
			{globals: "lvs_timeouts tcp 60", instance: "", want: "k:2: lvs_timeouts is not taken"},
			{globals: mail, instance: "smtp_alert", want: ""},
			{globals: mail + "|smtp_alert", instance: "", want: ""},

			{globals: mail, instance: "", want: ""},
			{globals: mail + "|smtp_alert|smtp_alert_vrrp off", instance: "", want: ""},
			{globals: "", instance: "smtp_alert", want: ""},
			{globals: "vrrp_strict", instance: "strict_mode off", want: ""},
			{globals: "router_id a|vrrp_skip_check_adv_addr|vrrp_garp_interval 0|vrrp_gna_interval 0.000|enable_script_security", instance: "", want: ""},
			{globals: "", instance: "advert_int 1|garp_master_refresh 60|authentication {|auth_type PASS|auth_pass secret|}", want: ""},
		} {
			notes := keepalivedNotes(t, c.globals, c.instance, rest)
			if got := strings.Join(notes, "\n"); !strings.Contains(got, c.want) || len(notes) != usual+min(len(c.want), 1) || strings.Contains(got, "secret") {
				t.Errorf("%q, %q: want %q in\n%s", c.globals, c.instance, c.want, got)
			}
		}
	}
}

func TestEveryNamedKeywordOfVRRPReachesTheNotes(t *testing.T) {
	for place, k := range keywords.All() {
		if k.Treatment != keywords.Named || k.Condition != keywords.Always {
			continue
		}
		line := place.Name + " 1"
		if k.Shape != keywords.Line {
			line += " {|}"
		}
		var notes []string
		switch place.Block {
		case "global_defs":
			notes = keepalivedNotes(t, line, "", "")
		case "vrrp_instance":
			notes = keepalivedNotes(t, "", line, "")
		case keywords.KeepalivedConf:
			notes = keepalivedNotes(t, "", "", line)
		default:
			continue
		}
		notes = slices.DeleteFunc(notes, func(note string) bool { return !strings.Contains(note, fmt.Sprintf(" %s is not taken", place.Name)) })
		if len(notes) != 1 {
			t.Errorf("%v: %q", place, notes)
		}
	}
}

func TestIncludeWithoutFilesIsNamedWithoutRealServers(t *testing.T) {
	if got := strings.Join(keepalivedNotes(t, "", "", "include gone.conf"), "\n"); !strings.Contains(got, "k:11: include") {
		t.Error(got)
	}
}

func TestRouteWithoutGatewayKeepsGlobalScope(t *testing.T) {
	routes := "virtual_routes {\n10.9.7.0/24 dev eth0\n10.9.8.0/24 dev eth0 scope link\n10.9.9.0/24 via 10.9.0.1\n2001:db8::/64 dev eth0\n}"
	file, _ := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{}), request.Request{}, setuptest.FormatInstance("A", "10.9.0.110", routes))
	want := []string{"10.9.7.0/24 dev eth0 scope global", "10.9.8.0/24 dev eth0 scope link", "10.9.9.0/24 via 10.9.0.1", "2001:db8::/64 dev eth0"}
	if shares, _ := setuptest.ParseSaruTOML(t, file); !slices.Equal(shares[0].Routes, want) {
		t.Error(shares[0].Routes)
	}
}

func TestServerAtTheVirtualAddressNeedsNoGateway(t *testing.T) {
	setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{}), request.Request{}, "virtual_server 10.9.0.110 80 {\nprotocol TCP\nlb_kind NAT\nreal_server 10.9.0.110 8080 {\n}\n}\n")
}

func TestNotesSayWhatKeepalivedDoesWithAMistake(t *testing.T) {
	for _, c := range []struct{ top, lines, want, unwanted string }{
		{top: "", lines: "state PEER", want: `state "PEER" is unknown`, unwanted: "TO DO"},
		{top: "", lines: "state MASTER\npriority", want: "keepalived 2.2 refuses", unwanted: "ignored"},
		{top: "", lines: "notify_master", want: "keepalived 2.2 refuses", unwanted: "ignored"},
		{top: "vrrp_script {\nscript /bin/true\n}\n", lines: "track_script {\ns\n}", want: "k:1: vrrp_script lacks a value", unwanted: "ignored"},
		{top: "", lines: "track_interface{\neth1\n}", want: "", unwanted: "braces"},
		{top: "", lines: "notify_master “/bin/role MASTER”", want: "plain quotes", unwanted: "add that user"},
		{top: "", lines: "garp_master_delay 10", want: "", unwanted: "garp"},
	} {
		_, remarks := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{}), request.Request{}, c.top+setuptest.FormatInstance("A", "10.9.0.110", c.lines))
		if !strings.Contains(remarks, c.want) || strings.Contains(remarks, c.unwanted) {
			t.Errorf("%+v:\n%s", c, remarks)
		}
	}
}

func TestRolesAreMailedWhereKeepalivedMailedThem(t *testing.T) {
	const setUp = "notification_email {|a@example.com,|root|}|smtp_server 10.9.0.25 2525|"
	for _, c := range []struct {
		globals, instance string
		isMailed          bool
	}{
		{globals: setUp, instance: "smtp_alert", isMailed: true},
		{globals: setUp, instance: "smtp_alert|notify /bin/true", isMailed: true},
		{globals: setUp + "smtp_alert", instance: "", isMailed: true},
		{globals: setUp + "smtp_alert", instance: "smtp_alert off", isMailed: false},
		{globals: setUp + "smtp_alert|smtp_alert_vrrp off", instance: "", isMailed: false},
		{globals: setUp + "notification_email {|,|}", instance: "smtp_alert", isMailed: true},
		{globals: setUp, instance: "", isMailed: false},
		{globals: "", instance: "smtp_alert", isMailed: false},
	} {
		for _, rest := range []string{"", setuptest.VirtualServer} {
			text := "global_defs {|" + c.globals + "|}|vrrp_instance A {|interface eth0|virtual_ipaddress {|10.9.0.100/24|}|" + c.instance + "|}|" + rest
			file, _ := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{}), request.Request{}, strings.ReplaceAll(text, "|", "\n"))
			setuptest.ParseSaruTOML(t, file)
			isMailed := strings.Contains(file, `["a@example.com", "root"]`) && strings.Contains(file, `"10.9.0.25:2525"`)
			if isMailed != c.isMailed {
				t.Errorf("%s gives\n%s", text, file)
			}
		}
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
