package setup

import (
	"slices"
	"strings"
	"testing"
)

func TestRouteWithoutGatewayKeepsGlobalScope(t *testing.T) {
	routes := "virtual_routes {\n10.9.7.0/24 dev eth0\n10.9.8.0/24 dev eth0 scope link\n10.9.9.0/24 via 10.9.0.1\n2001:db8::/64 dev eth0\n}"
	file, _ := convertKeepalived(t, newMachine(fakeDisk{}), Request{}, formatInstance("A", "10.9.0.110", routes))
	want := []string{"10.9.7.0/24 dev eth0 scope global", "10.9.8.0/24 dev eth0 scope link", "10.9.9.0/24 via 10.9.0.1", "2001:db8::/64 dev eth0"}
	if shares, _ := parseSaruTOML(t, file); !slices.Equal(shares[0].Routes, want) {
		t.Error(shares[0].Routes)
	}
}

func TestServerAtTheVirtualAddressNeedsNoGateway(t *testing.T) {
	convertKeepalived(t, newMachine(fakeDisk{}), Request{}, "virtual_server 10.9.0.110 80 {\nprotocol TCP\nlb_kind NAT\nreal_server 10.9.0.110 8080 {\n}\n}\n")
}

func TestNotesSayWhatKeepalivedDoesWithAMistake(t *testing.T) {
	for _, c := range []struct{ top, lines, want, unwanted string }{
		{"", "state PEER", `state "PEER" is unknown`, "TO DO"},
		{"", "state MASTER\npriority", "keepalived 2.2 refuses", "ignored"},
		{"", "notify_master", "keepalived 2.2 refuses", "ignored"},
		{"vrrp_script {\nscript /bin/true\n}\n", "track_script {\ns\n}", "k:1: vrrp_script lacks a value", "ignored"},
		{"", "track_interface{\neth1\n}", "", "braces"},
		{"", "notify_master “/bin/role MASTER”", "plain quotes", "add that user"},
		{"", "garp_master_delay 10", "", "garp"},
	} {
		_, remarks := convertKeepalived(t, newMachine(fakeDisk{}), Request{}, c.top+formatInstance("A", "10.9.0.110", c.lines))
		if !strings.Contains(remarks, c.want) || strings.Contains(remarks, c.unwanted) {
			t.Errorf("%+v:\n%s", c, remarks)
		}
	}
}

func TestHeartbeatSkipsRepeatedSlashes(t *testing.T) {
	disk := fakeDisk{"/etc/ha.d/ha.cf": "node walter wendy\nbcast eth0\n", "/etc/ha.d/haresources": "walter IPaddr::10.9.0.110//8//eth0:10\n"}
	files, _, err := GenerateFiles(t.Context(), newMachine(disk), Request{ConvertFrom: "/etc/ha.d/ha.cf"}, nil, "/")
	must(t, err)
	if file := string(files[saruFileName]); !strings.Contains(file, "10.9.0.110/8 label eth0:10") {
		t.Error(file)
	}
}
