package setup

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"saru/internal/checkd/loader/keywords"
)

// keepalivedNotes converts a file of one instance, in which "|" stands for a line break.
func keepalivedNotes(t *testing.T, globals, instance, rest string) []string {
	t.Helper()
	text := "global_defs {|" + globals + "|}|vrrp_instance A {|interface eth0|virtual_ipaddress {|10.9.0.100/24|}|" + instance + "|}|" + rest
	_, notes, err := GenerateFiles(t.Context(), newMachine(fakeDisk{"k": strings.ReplaceAll(text, "|", "\n")}), Request{ConvertFrom: "k", Peers: ListFlag{"wendy"}, Mode: "single"}, nil, "/")
	must(t, err)
	return notes
}

func TestLostStatementsGetOneNoteAndOthersNone(t *testing.T) {
	const mail = "notification_email {|a@example.com|}|smtp_server 10.9.0.25"
	for _, rest := range []string{"", virtualServer} {
		usual := len(keepalivedNotes(t, "", "", rest))
		for _, c := range []struct{ globals, instance, want string }{
			{"", "use_vmac front0", "k:9: use_vmac is not taken"},
			{"", "no_accept", "k:9: TO DO: no_accept is not taken"},
			{"", "advert_int soon", "k:9: advert_int"},
			{"", "garp_master_refresh 5", "k:9: garp_master_refresh"},
			{"", "track_bfd {|peer|}", "k:9: TO DO: track_bfd"},
			{"", "nopremt", "k:9: nopremt is not taken: keepalived does not know it either"},
			{"", "vrrp_strict", "k:9: vrrp_strict is not taken: keepalived ignores it too in vrrp_instance"},
			{"", "@wendy debug", "k:9: @wendy is not taken"},
			{"", "authentication {|auth_pas secret|}", "k:10: auth_pas is not taken"},
			{"vrrp_strict", "", "k:2: vrrp_strict"},
			{"vrrp_startup_delay 5.5", "", "k:2: vrrp_startup_delay"},
			{"lvs_timeouts tcp 60", "", "k:2: lvs_timeouts is not taken"},
			{mail, "smtp_alert", ""},
			{mail + "|smtp_alert", "", ""},

			{mail, "", ""},
			{mail + "|smtp_alert|smtp_alert_vrrp off", "", ""},
			{"", "smtp_alert", ""},
			{"vrrp_strict", "strict_mode off", ""},
			{"router_id a|vrrp_skip_check_adv_addr|vrrp_garp_interval 0|vrrp_gna_interval 0.000|enable_script_security", "", ""},
			{"", "advert_int 1|garp_master_refresh 60|authentication {|auth_type PASS|auth_pass secret|}", ""},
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
