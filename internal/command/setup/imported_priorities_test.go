package setup

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
)

func TestImportNamesWrongGuessesUntilBothFilesAreConverted(t *testing.T) {
	const weight = "\ntrack_interface {\neth1 weight 2\n}"
	for _, c := range []struct{ first, second, want string }{
		{"priority 150", "priority 120", ""},
		{"priority 150", "priority 120\nnopreempt", ""},
		{"priority 101" + weight, "priority 100" + weight, ""},
		{"priority 102" + weight, "priority 100" + weight, "a weight"},
		{"priority 254" + weight, "priority 253" + weight, "share.failback"},
		{"priority 101\nnopreempt" + weight, "nopreempt" + weight, "a weight"},
		{"priority 100", "priority 100", "share.failback"},
		{"priority 120", "priority 150\nnopreempt", "share.failback"},
		{"priority 120", "priority 150", "share.prefer"},
	} {
		second := formatInstance("A", "10.9.0.100", c.second)
		sender := newMachine(fakeDisk{keepalivedConfigPath: formatInstance("A", "10.9.0.100", c.first), "d2": second})
		partner := newMachine(fakeDisk{keepalivedConfigPath: second})
		partner.addresses = []interfaceAddr{{netip.MustParsePrefix("10.9.0.3/24"), "eth0"}}
		compare := func(r Request) string {
			files, _, err := GenerateFiles(t.Context(), sender, r, nil, "/etc/saru")
			must(t, err)
			return fmt.Sprint(partner.compareWithOwnConfig(t.Context(), files, "/etc/saru", sender.ReadVRRPPriorities()...))
		}
		got := compare(Request{ConvertFrom: keepalivedConfigPath, Peers: ListFlag{"10.9.0.3"}})
		if !strings.Contains(got, c.want) || strings.Contains(got, taskPrefix) != (c.want != "") {
			t.Errorf("%q from one file: %s", c, got)
		}
		if got := compare(requestFrom(t, keepalivedConfigPath, "10.9.0.3=d2")); got != "[]" {
			t.Errorf("%q from both files: %s", c, got)
		}
	}
}

func TestImportReadsThisDirectorsCopyOfAScript(t *testing.T) {
	text := formatInstance("A", "10.9.0.100", "notify_fault /opt/fault")
	file, _ := convertKeepalived(t, newMachine(fakeDisk{"/opt/fault": "#!/bin/sh\n"}), Request{}, text)
	partner := newMachine(fakeDisk{keepalivedConfigPath: text, "/opt/fault": "#!/bin/sh\nsystemctl restart keepalived\n"})
	got := fmt.Sprint(partner.compareWithOwnConfig(t.Context(), Files{saruFileName: []byte(file)}, "/etc/saru"))
	if !strings.Contains(got, "TO DO: /opt/fault:2 uses keepalived") {
		t.Error(got)
	}
}

func TestFailbackThatTheOperatorSwitchedOffIsNoWrongGuess(t *testing.T) {
	second := formatInstance("A", "10.9.0.100", "priority 120")
	sender := newMachine(fakeDisk{keepalivedConfigPath: formatInstance("A", "10.9.0.100", "priority 150"), "d2": second})
	partner := newMachine(fakeDisk{keepalivedConfigPath: second})
	partner.addresses = []interfaceAddr{{netip.MustParsePrefix("10.9.0.3/24"), "eth0"}}
	files, _, err := GenerateFiles(t.Context(), sender, requestFrom(t, keepalivedConfigPath, "10.9.0.3=d2"), nil, "/etc/saru")
	must(t, err)
	before, after, found := strings.Cut(string(files[saruFileName]), "failback  = true")
	files[saruFileName] = []byte(before + "failback = false" + after)
	if got := partner.compareWithOwnConfig(t.Context(), files, "/etc/saru", sender.ReadVRRPPriorities()...); !found || len(got) > 0 {
		t.Error(found, got)
	}
}

func TestImportAcceptsAnOwnFileWithoutInstances(t *testing.T) {
	const service = "virtual_server 10.9.0.110 80 {\nprotocol TCP\nlb_kind DR\nreal_server 10.9.0.21 80 {\n}\n}\n"
	sender := newMachine(fakeDisk{keepalivedConfigPath: formatInstance("A", "10.9.0.110/24", "priority 150") + service})
	partner := newMachine(fakeDisk{keepalivedConfigPath: service})
	partner.addresses = []interfaceAddr{{netip.MustParsePrefix("10.9.0.3/24"), "eth0"}}
	r := Request{ConvertFrom: keepalivedConfigPath, Peers: ListFlag{"10.9.0.3"}, Mode: "single"}
	files, _, err := GenerateFiles(t.Context(), sender, r, nil, "/etc/saru")
	must(t, err)
	if got := partner.compareWithOwnConfig(t.Context(), files, "/etc/saru", sender.ReadVRRPPriorities()...); len(got) > 0 {
		t.Error(got)
	}
}
