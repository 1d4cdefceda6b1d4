package render_test

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"saru/internal/command/configdir"
	"saru/internal/command/setup"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/write"
	"saru/internal/config"
	"saru/test/lib/fixture/setuptest"
	"saru/test/lib/testnet"
)

func TestLocalServicesAreNamedInEveryMode(t *testing.T) {
	for _, mode := range []string{"flood", "forward", "single", "routed"} {
		r := setuptest.RequestFor("10.9.0.100:80 10.9.0.101:3306/tcp [2001:db8::100]:514/UDP 10.9.0.100:80 10.9.0.100:99/sctp 10.9.0.102", "")
		r.Mode = mode
		if mode != "routed" {
			r.Interface = "eth0"
		}
		setuptest.CheckNewCluster(t, setuptest.NewMachine(nil), r, `services = ["10.9.0.100:80", "10.9.0.101:3306", "[2001:db8::100]:514/udp"]`, "!probe_ports", "!share.services")
	}
}

func TestEachShareNamesOnlyItsOwnServices(t *testing.T) {
	setuptest.CheckNewCluster(t, setuptest.NewMachine(nil), setuptest.RequestFor("10.9.0.100:80 192.168.6.100:3306", ""), `services = ["10.9.0.100:80"]`, `services = ["192.168.6.100:3306"]`)
}

func TestOtherProtocolOfDNSIsAdvisedButNotAssumed(t *testing.T) {
	m := setuptest.NewMachine(setuptest.FakeDisk{"nginx": ""})
	setuptest.CheckNewCluster(t, m, setuptest.RequestFor("10.9.0.100:53", ""), `services = ["10.9.0.100:53"]`, `add "10.9.0.100:53/udp" to share.services`)
	setuptest.CheckNewCluster(t, m, setuptest.RequestFor("10.9.0.100:53/udp", ""), `services = ["10.9.0.100:53/udp"]`, `add "10.9.0.100:53" to share.services`, "!curl", "!probe_ports")
	setuptest.CheckNewCluster(t, m, setuptest.RequestFor("10.9.0.100:53/udp 10.9.0.100:53", ""), "!share.services")
	setuptest.CheckNewCluster(t, m, setuptest.RequestFor("10.9.0.100:53/udp", "10.9.0.21"), "!share.services")
}

// Such a line worked up to 0.5.0, which kept only the TCP ports.
func TestTooManyServicesAreNamedByTheirPorts(t *testing.T) {
	for count, want := range map[int]string{63: "!probe_ports", 64: `probe_ports = [80] services = ["10.9.0.100:514/udp"]`} {
		r := setuptest.RequestFor("10.9.0.100:514/udp", "")
		for i := range count {
			r.VirtualAddrs = append(r.VirtualAddrs, fmt.Sprintf("10.9.0.%d:80", 100+i))
		}
		setuptest.CheckNewCluster(t, setuptest.NewMachine(nil), r, want)
	}
}

// Imported files have no record of their inputs.
func TestLineWithOtherServicesIsNotTakenForARepetition(t *testing.T) {
	ns := setuptest.NewReleasedMachine(t)
	dir := t.TempDir()
	run := func(addresses string) error {
		c := setup.Command{Request: setuptest.RequestFor(addresses, ""), ConfigPath: filepath.Join(dir, configdir.SaruFile), Ignore: request.ListFlag{request.MistakeKey}, Out: io.Discard}
		c.Peers = request.ListFlag{"10.9.0.3"}
		return testnet.Within(ns, func() error { return c.Run(t.Context()) })
	}
	must(t, run("10.9.0.100:80 10.9.0.101:81"))
	must(t, os.Remove(filepath.Join(dir, write.InputsFileName)))
	for _, addresses := range []string{"10.9.0.100:81 10.9.0.101:80", "10.9.0.100:80 10.9.0.101:81 10.9.0.101:81/udp"} {
		if err := run(addresses); config.ExitStatus(err) != config.BadInputStatus {
			t.Errorf("%s gives %v, want a refusal", addresses, err)
		}
	}
}

func TestNotifyScriptsRunAsUnderKeepalived(t *testing.T) {
	for script, wantsNote := range map[string]bool{"#!/bin/sh\necho $3\n": false, "#!/bin/sh\necho ${4}\n": true, "#!/bin/sh\nlogger \"$@\"\n": true, "#!/bin/perl\n": true, "": true} {
		text := "vrrp_script s {\nscript /bin/true\nweight 50\n}\n" + setuptest.FormatInstance("A", "10.9.0.110", "priority 101", "track_script {\ns\n}", "notify /n")
		file, remarks := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{"/n": script}), request.Request{}, text)
		shares, _ := setuptest.ParseSaruTOML(t, file)
		if n := shares[0].Notify; n.VRRPPriority != 151 || !n.HasKeepalivedRoles || n.DetachAfter == 0 || strings.Contains(remarks, "fourth argument") != wantsNote {
			t.Errorf("%q: %+v\n%s", script, n, remarks)
		}
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
