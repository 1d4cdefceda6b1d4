package start_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"saru/internal/command/setup"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/render"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/start"
	"saru/internal/saru/settings"
	"saru/test/lib/fixture/setuptest"
	"saru/test/lib/testnet"
)

// test/suites/guides runs the steps.
func TestStepsFitTheConvertedFile(t *testing.T) {
	const (
		kill       = "kill -s KILL -- -$("
		stopScript = "notify_stop /bin/true"
		service    = "virtual_server 10.97.0.100 80 {\nlb_kind DR\nreal_server 10.97.0.21 80 {\n}\n}\n"
	)
	s := setuptest.NewSite(t)
	for name, c := range map[string]struct {
		lines, rest, mode, want, unwanted string
		isUnseen                          bool
	}{
		"two instances":             {lines: "state MASTER", rest: setuptest.FormatInstance("B", "10.97.0.101", "state MASTER"), want: "same second", unwanted: "then on the active"},
		"keepalived in a container": {isUnseen: true, want: "stop keepalived", unwanted: "systemctl"},
		"addresses":                 {want: kill, unwanted: "notify_stop"},
		"a stop script":             {lines: stopScript, want: "notify_stop", unwanted: "TO DO"},
		"a virtual MAC":             {lines: "use_vmac\n" + stopScript, want: "TO DO", unwanted: kill},
		"direct routing":            {rest: service, want: kill, unwanted: "ipvsadm"},
		"all directors":             {rest: service, mode: "forward", want: "systemctl start syncd", unwanted: "ipvsadm"},
		"a sync daemon":             {lines: "lvs_sync_daemon_interface eth0", rest: service, mode: "forward", want: "--stop-daemon", unwanted: kill},
		"a script that is given up": {lines: stopScript, rest: service, mode: "forward", want: "TO DO", unwanted: kill},
	} {
		from := filepath.Join(t.TempDir(), "keepalived.conf")
		must(t, os.WriteFile(from, []byte(setuptest.FormatInstance("A", "10.97.0.100", c.lines)+c.rest), 0o600))
		var out strings.Builder
		r := request.Request{ConvertFrom: from, Peers: request.ListFlag{"10.97.0.1"}, Mode: c.mode}
		must(t, testnet.Within(s.Lan.Nodes[0], func() error {
			m, err := machine.Inspect()
			if err != nil {
				return err
			}
			m.RunsKeepalived = !c.isUnseen
			cluster, err := setup.Plan(t.Context(), m, r, nil, "/etc/saru")
			if err != nil {
				return err
			}
			files, err := render.Files(cluster, s.Dir)
			if err != nil {
				return err
			}
			cfg, err := files.Check(t.Context(), m.Loader, s.Dir)
			if err != nil {
				return err
			}
			start.Step{ConfigPath: settings.DefaultPath, Out: request.Printer{Writer: &out}, Cluster: cluster}.PrintSwitchSteps(cfg.Shares)
			return nil
		}))
		if !strings.Contains(out.String(), c.want) || strings.Contains(out.String(), c.unwanted) {
			t.Errorf("%s: want %q without %q:\n%s", name, c.want, c.unwanted, &out)
		}
	}
}

func TestRealServersCommandsFitTheForwardingMethod(t *testing.T) {
	m, r := setuptest.NewMachine(nil), setuptest.RequestFor("10.9.0.100:80 10.9.0.101:443", "10.9.0.21-22")
	setuptest.CheckNewCluster(t, m, r, "# on 10.9.0.21, 10.9.0.22 sysctl -w net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2 "+
		"ip address replace 10.9.0.100/32 dev lo ip address replace 10.9.0.101/32 dev lo")
	r.NATGateway = "10.9.0.1"
	setuptest.CheckNewCluster(t, m, r, "via 10.9.0.1 table 81 ip rule add from 10.9.0.22 table 81", "!arp_ignore")
	r.NATGateway, r.Servers = "192.168.6.1", request.ListFlag{"192.168.6.21"}
	setuptest.CheckNewCluster(t, m, r, "# on 192.168.6.21 ip route replace default via 192.168.6.1", "!table")
	r = setuptest.RequestFor("192.0.2.10:80", "10.2.1.2")
	r.IsRouted = true
	setuptest.CheckNewCluster(t, m, r, "modprobe ipip", "ip address replace 192.0.2.10/32 dev tunl0", "!cannot reach")
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
