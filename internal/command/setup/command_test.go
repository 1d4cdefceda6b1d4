package setup_test

import (
	"bytes"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"saru/internal/command/activate"
	"saru/internal/command/configdir"
	"saru/internal/command/setup"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/write"
	"saru/internal/daemon/checklist"
	"saru/internal/saru/settings"
	"saru/test/lib/fixture/setuptest"
	"saru/test/lib/testnet"
)

var fileNames = []string{configdir.KeyFile, configdir.CheckdFile, configdir.SyncdFile, configdir.SaruFile}

func TestOneSetOfFilesFitsAllDirectors(t *testing.T) {
	s := setuptest.NewSite(t)
	out, err := s.Run(0, setup.Command{Request: setuptest.UsualRequest})
	must(t, err)
	first := s.Contents()
	key, private := strings.CutPrefix(first[configdir.KeyFile], "600 ")
	if len(first) != len(fileNames)+1 || !private || strings.Contains(out, key[:20]) || !strings.Contains(out, "@10.97.0.1 ") {
		t.Fatalf("files %q, output\n%s", first, out)
	}
	if !strings.Contains(first[configdir.SaruFile], "reset_delay = '5s'") && !strings.Contains(first[configdir.SaruFile], `reset_delay = "5s"`) {
		t.Errorf("a cleared table would reset connections:\n%s", first[configdir.SaruFile])
	}
	if _, err = s.Run(0, setup.Command{Request: setuptest.UsualRequest}); err != nil || !reflect.DeepEqual(s.Contents(), first) {
		t.Errorf("a second run: %v, %q", err, s.Contents())
	}
	must(t, testnet.Within(s.Lan.Nodes[2], func() error {
		cfg, err := settings.Read(filepath.Join(s.Dir, configdir.SaruFile))
		if err == nil && len(cfg.Shares[0].MissingPrerequisites) != 1 {
			t.Errorf("a director without its address waits for %v", cfg.Shares[0].MissingPrerequisites)
		}
		return err
	}))

	export, err := s.Run(0, setup.Command{Export: true})
	must(t, err)
	must(t, os.RemoveAll(s.Dir))
	delete(first, write.InputsFileName)
	imports := func(text string) setup.Command {
		return setup.Command{Import: true, In: strings.NewReader(text)}
	}
	s.ExpectRefusal(2, imports(export), "no address of cluster.join")
	for _, damaged := range []string{"", "null", export[:len(export)-2], strings.Replace(export, configdir.SyncdFile, "../other", 1)} {
		s.ExpectRefusal(1, imports(damaged), "whole output")
	}
	out, err = s.Run(1, imports(export))
	first[configdir.HistoryFile] = s.Contents()[configdir.HistoryFile]
	if err != nil || !reflect.DeepEqual(s.Contents(), first) || !strings.Contains(out, "@10.97.0.2 ") {
		t.Errorf("import: %v, files %q, output\n%s", err, s.Contents(), out)
	}
	must(t, os.WriteFile(filepath.Join(s.Dir, configdir.KeyFile), []byte("another"), 0o600))
	s.ExpectRefusal(1, imports(export), "another cluster.key")
	must(t, os.WriteFile(filepath.Join(s.Dir, configdir.SaruFile), []byte(`cluster.bind = "10.97.0.2"`), 0o600))
	s.ExpectRefusal(1, setup.Command{Export: true}, "this director alone")
}

func TestRefusedCommandsWriteNoFiles(t *testing.T) {
	s := setuptest.NewSite(t)
	for _, name := range fileNames {
		for _, text := range []string{"", "# mine\n"} {
			must(t, os.WriteFile(filepath.Join(s.Dir, name), []byte(text), 0o600))
			s.ExpectRefusal(0, setup.Command{Request: setuptest.UsualRequest}, name)
			must(t, os.Remove(filepath.Join(s.Dir, name)))
		}
	}
	for want, change := range map[string]func(*setup.Command){
		"share.mode":   func(c *setup.Command) { c.Mode = "flod" },
		"eth9":         func(c *setup.Command) { c.Interface = "eth9" },
		"10.97.0.1;":   func(c *setup.Command) { c.VirtualAddrs = request.ListFlag{"10.97.0.1:80"} },
		"10.97.0.2":    func(c *setup.Command) { c.VirtualAddrs = request.ListFlag{"10.97.0.2:80"} },
		"other flags":  func(c *setup.Command) { c.Export = true },
		"out --config": func(c *setup.Command) { c.StartDaemons = true },
	} {
		c := setup.Command{Request: setuptest.UsualRequest}
		change(&c)
		s.ExpectRefusal(0, c, want)
		c.DryRun = true
		s.ExpectRefusal(0, c, want)
	}
	if out, err := s.Run(0, setup.Command{Request: setuptest.UsualRequest, DryRun: true}); err != nil || len(s.Contents()) > 0 || !strings.Contains(out, "[share]") {
		t.Errorf("dry run: %v, files %q, output\n%s", err, s.Contents(), out)
	}
	terminal, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	must(t, err)
	defer terminal.Close()
	s.ExpectRefusal(0, setup.Command{Export: true, Out: terminal}, "use a pipe")
}

// A leftover file would be exported, and its daemon would be started on the other directors
// only.
func TestLeftoverFilesOfEarlierRunAreReported(t *testing.T) {
	s := setuptest.NewSite(t)
	for _, name := range []string{configdir.CheckdFile, configdir.SyncdFile} {
		must(t, os.WriteFile(filepath.Join(s.Dir, name), []byte("# old"), 0o600))
	}
	out, err := s.Run(0, setup.Command{VirtualAddrs: setuptest.UsualRequest.VirtualAddrs, Peers: setuptest.UsualRequest.Peers, DryRun: true})
	if must(t, err); !strings.Contains(out, configdir.CheckdFile+" is not part") || !strings.Contains(out, configdir.SyncdFile+" is not part") {
		t.Error(out)
	}
}

func TestConversionIsBriefAndEndsWithItsTasks(t *testing.T) {
	t.Parallel()
	ns, dir := setuptest.NewReleasedMachine(t), t.TempDir()
	// keepalived still has the address.
	testnet.LinkUp(t, testnet.Handle(t, ns), "eth0", "10.9.0.100/32")
	text := setuptest.FormatInstance("A", "10.9.0.100\nnonsense", "virtual_router_id 1")
	must(t, os.WriteFile(filepath.Join(dir, "k"), []byte(text), 0o600))
	from := filepath.Join(dir, "k")
	for _, isVerbose := range []bool{false, true} {
		var out bytes.Buffer
		c := setup.Command{Request: setuptest.RequestFrom(t, from, "10.9.0.3="+from), ConfigPath: filepath.Join(dir, configdir.SaruFile), IsVerbose: isVerbose, Out: &out}
		must(t, testnet.Within(ns, func() error { return c.Run(t.Context()) }))
		got := checklist.Unwrap(out.String())
		for _, detail := range []string{"timing.lease", "TCP 7946", "ip addr del"} {
			if strings.Contains(got, detail) != isVerbose {
				t.Errorf("with verbose %t, %q is wrong in\n%s", isVerbose, detail, got)
			}
		}
		if !strings.HasSuffix(got, "share.addresses in saru.toml\n") || !strings.Contains(got, "10.9.0.100 on eth0") {
			t.Error(got)
		}
	}
}

func TestDryRunAnnouncesTheDropIn(t *testing.T) {
	s := setuptest.NewSite(t)
	from := filepath.Join(t.TempDir(), "keepalived.conf")
	must(t, os.WriteFile(from, []byte("vrrp_instance A {\nnotify /bin/ls\nvirtual_ipaddress {\n10.97.0.100\n}\n}\n"), 0o600))
	out, err := s.Run(0, setup.Command{ConvertFrom: from, Peers: setuptest.UsualRequest.Peers, DryRun: true})
	if must(t, err); !strings.Contains(out, "may need "+activate.DropInPath) || !strings.Contains(out, "removes the sandbox") {
		t.Error(out)
	}
}

func TestInitWarnsOnceOfGatewayLimits(t *testing.T) {
	t.Parallel()
	ns := setuptest.NewReleasedMachine(t)
	from := filepath.Join(t.TempDir(), "keepalived.conf")
	const service = "virtual_server 10.9.0.100 80 {\nprotocol TCP\nlb_kind NAT\nreal_server 192.168.6.21 80 {\n}\n}\n"
	must(t, os.WriteFile(from, []byte(setuptest.FormatInstance("A", "10.9.0.100", "")+service), 0o600))
	for _, run := range []struct {
		mode  string
		isDry bool
		want  int
	}{{mode: "flood", isDry: true, want: 1}, {mode: "flood", isDry: false, want: 1}, {mode: "", isDry: true, want: 0}} {
		var out strings.Builder
		r := request.Request{ConvertFrom: from, Peers: request.ListFlag{"10.9.0.2"}, NATGateway: "192.168.6.1", Mode: run.mode}
		c := setup.Command{Request: r, ConfigPath: filepath.Join(t.TempDir(), configdir.SaruFile), DryRun: run.isDry, Out: &out}
		must(t, testnet.Within(ns, func() error { return c.Run(t.Context()) }))
		if got := strings.Count(out.String(), "(DNAT)"); got != run.want {
			t.Errorf("%+v: %d warnings in\n%s", run, got, &out)
		}
	}
}
