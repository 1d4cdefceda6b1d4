package setup_test

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"saru/internal/checkd/cluster/core"
	"saru/internal/checkd/loader"
	"saru/internal/command/configdir"
	"saru/internal/command/setup"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/transfer"
	"saru/internal/command/setup/write"
	"saru/internal/config"
	"saru/internal/interdaemon/inherit"
	"saru/internal/saru/settings"
	mirror "saru/internal/syncd/settings"
	"saru/test/lib/fixture/setuptest"
	"saru/test/lib/need"
	"saru/test/lib/released"
	"saru/test/lib/testnet"
)

// releasedDir has a folder for each run of a release's "saru init", and the key. The machine had
// the addresses 10.9.0.2 and 192.168.6.2.
func releasedDir(r released.Release) string { return filepath.Join("testdata/released", r.Version) }

func readReleased(t *testing.T, r released.Release, name string) configdir.Files {
	t.Helper()
	files, err := configdir.Read(filepath.Join(releasedDir(r), name))
	must(t, err)
	files[configdir.KeyFile], err = os.ReadFile(filepath.Join(releasedDir(r), configdir.KeyFile))
	must(t, err)
	return files
}

// installReleased copies such a folder and the key into a new one.
func installReleased(t *testing.T, r released.Release, name string) (dir string, files configdir.Files) {
	dir, files = t.TempDir(), readReleased(t, r, name)
	for file, text := range files {
		files[file] = bytes.ReplaceAll(text, []byte("/etc/saru"), []byte(dir))
		must(t, os.WriteFile(filepath.Join(dir, file), files[file], 0o600))
	}
	return dir, files
}

// Each daemon reads the files of a release as that version did. The shape covers the key, too.
func TestReleasedConfigurations(t *testing.T) {
	released.Since(released.V020).ForEach(t, testReleasedConfigurations)
}

func testReleasedConfigurations(t *testing.T, r released.Release) {
	ns := setuptest.NewReleasedMachine(t)
	var all []string
	paths, err := filepath.Glob(filepath.Join(releasedDir(r), "*", configdir.SaruFile))
	must(t, err)
	for _, path := range paths {
		name := filepath.Base(filepath.Dir(path))
		dir, files := installReleased(t, r, name)
		note := func(what string, v any) { all = append(all, released.FieldValues(name+": "+what, v)...) }
		must(t, testnet.Within(ns, func() error {
			cfg, err := settings.ReadAndRequirePrerequisites(filepath.Join(dir, configdir.SaruFile))
			if err != nil {
				return err
			}
			s := cfg.Shares[0]
			if s.FollowsPrimary() && len(s.OwnerPreference.Order) == 0 {
				// This default has changed, but without a preferred director nobody fails back.
				s.OwnerPreference.Failback = true
			}
			note("saru", struct{ Shape, Cluster, Bind, Join, MAC, Lease, Delay, Ports, Preference, Instance any }{
				Shape: settings.ShapeText(s.Shape()), Cluster: s.ClusterName, Bind: s.BindAddr, Join: s.JoinAddrs, MAC: s.SharedMAC.String(), Lease: s.Lease.String(), Delay: s.MaxWaitForSyncd.String(), Ports: s.ProbePorts, Preference: s.OwnerPreference, Instance: s.Notify.VRRPInstanceName,
			})
			if !r.Before(released.V030) {
				note("saru", struct{ Mode, Backend, Reset, Expect, Routes, Trackers any }{
					Mode: s.Mode.String(), Backend: s.File.Share.Backend, Reset: s.File.Timing.TCPResetDelay, Expect: s.File.Control.ExpectedDaemons, Routes: s.File.Share.Routes, Trackers: cfg.Trackers,
				})
			}
			if !r.Before(released.V040) {
				note("saru", struct{ Interface, Priorities, Mail any }{Interface: s.Interface, Priorities: s.File.Share.Priorities, Mail: s.Notify.Mail})
			}
			if !r.Before(released.V050) {
				note("saru", struct{ FullNAT, FastPath, Unmatched, Timeout any }{
					FullNAT: s.File.Share.FullNAT, FastPath: s.File.Share.FastPath, Unmatched: s.File.Control.UnmatchedAddrs, Timeout: s.Notify.Timeout,
				})
			}
			if !r.Before(released.V060) {
				note("saru", struct{ Services, NextHops, NonlocalBind, Local, Gather any }{
					Services: s.File.Share.Services, NextHops: s.File.Share.NextHops, NonlocalBind: s.File.Share.NonlocalBind, Local: s.File.Share.LocalOn, Gather: s.File.Share.Gather,
				})
			}
			if files[configdir.SyncdFile] == nil {
				return nil
			}
			m, err := mirror.Load(filepath.Join(dir, configdir.SyncdFile))
			if err != nil {
				return err
			}
			note("syncd", struct{ Peers, Source, Key any }{Peers: m.UDP.Peers, Source: m.KernelSource, Key: m.Keys.Derive("test", 8)})
			c, err := (&loader.Loader{Files: loader.OSFiles{}}).Load(t.Context(), filepath.Join(dir, configdir.CheckdFile))
			if err != nil {
				return err
			}
			if err := c.Inherit(inherit.Read(filepath.Join(dir, configdir.CheckdFile))); err != nil {
				return err
			}
			note("checkd", struct{ Peers, Digest any }{Peers: c.Cluster.Peers, Digest: core.ConfigDigest(&c.Config)})
			if !r.Before(released.V050) {
				note("checkd", struct{ Timeouts any }{Timeouts: c.Timeouts})
			}
			return nil
		}))
	}
	released.CheckOffered(t, r.Version+"/contents", all)
}

// A director of this version imports what "saru init --export" of a release wrote.
func TestReleasedExport(t *testing.T) { released.Since(released.V020).ForEach(t, testReleasedExport) }

func testReleasedExport(t *testing.T, r released.Release) {
	export, err := os.ReadFile(filepath.Join(releasedDir(r), "export"))
	must(t, err)
	got, err := transfer.Decode(bytes.NewReader(export))
	must(t, err)
	files := maps.Clone(got.Files)
	if !r.Before(released.V040) {
		// The export also has the interfaces' names for 0.3.0, and the priorities of a keepalived.conf.
		if named := got.Files[configdir.SaruFile]; !bytes.Contains(named, []byte(`"eth0"`)) {
			t.Errorf("the named form is %q", named)
		}
		want := []configdir.VRRPPriority{{Addr: netip.MustParseAddr("10.9.0.100"), Value: 100, NoPreempt: true}}
		if !reflect.DeepEqual(got.Priorities, want) {
			t.Errorf("the priorities are %+v, want %+v", got.Priorities, want)
		}
		maps.Copy(files, got.Portable)
	}
	for name, want := range readReleased(t, r, "direct") {
		if !bytes.Equal(files[name], want) {
			t.Errorf("%s is imported as %q, want %q", name, files[name], want)
		}
	}
}

// Configuration management runs the same line again and again, also after an upgrade.
func TestReleasedFilesAreKeptByTheSameLine(t *testing.T) {
	t.Parallel()
	address, peer := request.ListFlag{"10.9.0.100:80"}, request.ListFlag{"10.9.0.3"}
	requests := map[string]request.Request{
		"direct": {VirtualAddrs: address, Servers: request.ListFlag{"10.9.0.21", "10.9.0.22"}, Peers: request.ListFlag{"10.9.0.3", "10.9.0.4"}},
		"nat":    {VirtualAddrs: address, Servers: request.ListFlag{"192.168.6.21", "192.168.6.22"}, Peers: peer, NATGateway: "192.168.6.1"},
	}
	released.Since(released.V020).ForEach(t, func(t *testing.T, r released.Release) {
		for name, line := range requests {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				ns := setuptest.NewReleasedMachine(t)
				dir, want := installReleased(t, r, name)
				run := func() error {
					c := setup.Command{Request: line, ConfigPath: filepath.Join(dir, configdir.SaruFile), Ignore: request.ListFlag{request.MistakeKey}, Out: new(bytes.Buffer)}
					return testnet.Within(ns, func() error { return c.Run(t.Context()) })
				}
				must(t, run())
				line.Servers = line.Servers[:1]
				if err := run(); config.ExitStatus(err) != config.BadInputStatus || !strings.Contains(err.Error(), "--force") {
					t.Errorf("a line with other servers gives %v", err)
				}
				if got, err := configdir.Read(dir); err != nil || !reflect.DeepEqual(got, want) {
					t.Errorf("the files are now %s, %v", got, err)
				}
			})
		}
	})
}

// The releases before 0.6.0 wrote probe_ports for this line.
func TestReleasedFilesWithProbePortsAreKeptByTheSameLine(t *testing.T) {
	t.Parallel()
	released.Since(released.V020).ForEach(t, func(t *testing.T, r released.Release) {
		ns := setuptest.NewReleasedMachine(t)
		dir, want := installReleased(t, r, "local")
		run := func(address string) error {
			line := request.Request{VirtualAddrs: request.ListFlag{address}, Peers: request.ListFlag{"10.9.0.3"}, Target: request.TargetLocal}
			cluster, shares := want.PeekShares()
			line.ClusterName = cluster.Name
			line.Mode = shares[0].Mode
			c := setup.Command{Request: line, ConfigPath: filepath.Join(dir, configdir.SaruFile), Ignore: request.ListFlag{request.MistakeKey}, Out: new(bytes.Buffer)}
			return testnet.Within(ns, func() error { return c.Run(t.Context()) })
		}
		if err := run("10.9.0.100:81"); config.ExitStatus(err) != config.BadInputStatus {
			t.Errorf("a line with another port gives %v", err)
		}
		must(t, run("10.9.0.100:80"))
		if got, err := configdir.Read(dir); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("the files are now %s, %v", got, err)
		}
	})
}

// By this record a later init knows that the files stem from the same line, and are unedited.
func TestReleasedRecordOfInputsIsUnchanged(t *testing.T) {
	t.Parallel()
	peer := request.ListFlag{"10.9.0.3"}
	requests := map[string]request.Request{
		"fast-path": {VirtualAddrs: request.ListFlag{"10.9.0.100:80"}, Servers: request.ListFlag{"10.9.0.21", "10.9.0.22"}, Peers: peer, FastPath: "tc"},
		"full-nat": {
			VirtualAddrs: request.ListFlag{"10.9.0.100:80", "192.168.6.1"}, Servers: request.ListFlag{"192.168.6.21", "192.168.6.22"}, Peers: peer,
			PreferredDirectors: request.ListFlag{"10.9.0.2"}, HasFullNAT: true,
		},
	}
	released.Since(released.V050).ForEach(t, func(t *testing.T, r released.Release) {
		for name, line := range requests {
			want, err := os.ReadFile(filepath.Join(releasedDir(r), name, write.InputsFileName))
			must(t, err)
			must(t, line.Complete(setuptest.NewMachine(nil)))
			if got := write.FormatInputsRecord(line.DigestInputs(nil), readReleased(t, r, name).WithoutKey()); !bytes.Equal(got, want) {
				t.Errorf("%s: the record is now %q, want %q", name, got, want)
			}
		}
	})
}

// The init of 0.3.0 wrote no lease for a conversion.
func TestReleasedConversionIsKeptByTheSameLine(t *testing.T) {
	t.Parallel()
	const source = `vrrp_script alive {
script /bin/true
interval 2
fall 2
}
vrrp_instance VI_1 {
state MASTER
interface eth0
virtual_ipaddress {
10.9.0.100/24
192.168.6.1/24 dev eth1
}
virtual_routes {
10.9.7.0/24 via 10.9.0.1
}
track_script {
alive
}
notify_master /bin/true
}
`
	from := filepath.Join(t.TempDir(), "keepalived.conf")
	must(t, os.WriteFile(from, []byte(source), 0o600))
	ns := setuptest.NewReleasedMachine(t)
	dir, want := installReleased(t, released.V030, "standby")
	r := request.Request{ConvertFrom: from, Peers: request.ListFlag{"10.9.0.3"}}
	c := setup.Command{Request: r, ConfigPath: filepath.Join(dir, configdir.SaruFile), Ignore: request.ListFlag{request.MistakeKey}, Out: new(bytes.Buffer)}
	must(t, testnet.Within(ns, func() error { return c.Run(t.Context()) }))
	if got, err := configdir.Read(dir); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("the files are now %s, %v", got, err)
	}
}

// Version 0.2.0 took the address alone. That serves clients unless init makes the services.
func TestAddressWithAMisplacedPortOrProtocolIsStillTaken(t *testing.T) {
	t.Parallel()
	ns := setuptest.NewReleasedMachine(t)
	for _, text := range []string{"10.9.0.100/24:80", "10.9.0.100/udp", "10.9.0.100/TCP"} {
		var out bytes.Buffer
		// Without a peer nobody is asked for its mode.
		r := request.Request{VirtualAddrs: request.ListFlag{text}, Peers: request.ListFlag{"10.9.0.2"}}
		c := setup.Command{Request: r, ConfigPath: filepath.Join(t.TempDir(), configdir.SaruFile), DryRun: true, Out: &out}
		must(t, testnet.Within(ns, func() error { return c.Run(t.Context()) }))
		got := strings.Join(strings.Fields(out.String()), " ")
		for _, want := range []string{`addresses = ["10.9.0.100"]`, "TO DO: of " + text + " only the address is taken"} {
			if !strings.Contains(got, want) {
				t.Errorf("want %q in:\n%s", want, &out)
			}
		}
	}
}

func TestConversionsOfTheReleasedProgramAreKeptUntilAServerChanges(t *testing.T) {
	need.Long(t)
	const mail = "global_defs {\nnotification_email {\na@example.org\n}\nsmtp_server 127.0.0.1\n}\n"
	const scripts = "vrrp_script a {\nscript /bin/true\nweight -80\n}\nvrrp_script b {\nscript /bin/false\nweight 5 reverse\n}\n"
	head := mail + scripts + setuptest.FormatInstance("A", "10.9.0.100", "state MASTER\nsmtp_alert\ntrack_script {\na\nb\n}")
	farm := func(first int, checks ...string) string {
		text := "virtual_server 10.9.0.100 80 {\ndelay_loop 6\nprotocol TCP\nlb_kind DR\n"
		for i, check := range checks {
			text += fmt.Sprintf("real_server 10.9.0.%d 80 {\nTCP_CHECK {\n%s\n}\n}\n", first+i, check)
		}
		return text + "}\n"
	}
	saru := released.Binaries(t, released.Newest).Saru
	for name, text := range map[string]string{
		"weights":    head,
		"sync group": head + setuptest.FormatInstance("B", "10.9.0.101", "track_script {\na weight 3\n}") + "vrrp_sync_group G {\ngroup {\nA\nB\n}\n}\n",
		"pauses":     head + farm(21, "", "delay_before_retry 0", "delay_before_retry 1", "delay_before_retry 6", "retry 3\ndelay_before_retry 7"),
		"own server": head + farm(2, "retry 3"),
		"directors":  head + farm(2, "", ""),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ns := setuptest.NewReleasedMachine(t)
			from := filepath.Join(t.TempDir(), "keepalived.conf")
			path := filepath.Join(t.TempDir(), configdir.SaruFile)
			must(t, os.WriteFile(from, []byte(text), 0o600))
			must(t, testnet.Within(ns, exec.Command(saru, "init", "--config", path, "--from", from, "--peers", "10.9.0.3").Run))
			run := func() error {
				c := setup.Command{ConvertFrom: from, Peers: request.ListFlag{"10.9.0.3"}, ConfigPath: path, Ignore: request.ListFlag{request.MistakeKey}, Out: io.Discard}
				return c.Run(t.Context())
			}
			must(t, testnet.Within(ns, run))
			// Only this case has a checkd.toml. Servers on the directors get the target "local".
			if name == "pauses" {
				must(t, os.WriteFile(from, []byte(strings.Replace(text, "real_server 10.9.0.2", "real_server 10.9.0.4", 1)), 0o600))
				if testnet.Within(ns, run) == nil {
					t.Error("another real server is ignored")
				}
			}
		})
	}
}

func TestReleasedFileOfAProxyPairIsKept(t *testing.T) {
	ns := setuptest.NewReleasedMachine(t)
	path := filepath.Join(t.TempDir(), configdir.SaruFile)
	args := strings.Fields("init --mode single --target local --address 10.9.0.100:80 --peers 10.9.0.3 --config")
	must(t, testnet.Within(ns, exec.Command(released.Binaries(t, released.Newest).Saru, append(args, path)...).Run))
	line := request.Request{Mode: "single", Target: "local", VirtualAddrs: request.ListFlag{"10.9.0.100:80"}, Peers: request.ListFlag{"10.9.0.3"}}
	c := setup.Command{Request: line, ConfigPath: path, Ignore: request.ListFlag{request.MistakeKey}, Out: io.Discard}
	must(t, testnet.Within(ns, func() error { return c.Run(t.Context()) }))
}
