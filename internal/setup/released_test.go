package setup

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"saru/internal/checkd/cluster/core"
	"saru/internal/checkd/loader"
	"saru/internal/inherit"
	"saru/internal/saru/settings"
	mirror "saru/internal/syncd/settings"
	"saru/test/released"
	"saru/test/testnet"
)

// releasedDir has a folder for each run of a release's "saru init", and the key. The machine had
// the addresses 10.9.0.2 and 192.168.6.2.
func releasedDir(r released.Release) string { return filepath.Join("testdata/released", r.Version) }

func readReleased(t *testing.T, r released.Release, name string) Files {
	t.Helper()
	files, err := ReadFiles(filepath.Join(releasedDir(r), name))
	must(t, err)
	files[keyFileName], err = os.ReadFile(filepath.Join(releasedDir(r), keyFileName))
	must(t, err)
	return files
}

// Each daemon reads the files of a release as that version did. The shape covers the key, too.
func TestReleasedConfigurations(t *testing.T) {
	released.Since(released.V020).ForEach(t, testReleasedConfigurations)
}

func testReleasedConfigurations(t *testing.T, r released.Release) {
	ns := testnet.NewNamespace(t)
	h := testnet.Handle(t, ns)
	for i, address := range []string{"10.9.0.2/24", "192.168.6.2/24"} {
		device := fmt.Sprint("eth", i)
		testnet.AddVeth(t, h, device, testnet.NewNamespace(t), "port")
		testnet.LinkUp(t, h, device, address)
	}
	var all []string
	paths, err := filepath.Glob(filepath.Join(releasedDir(r), "*", saruFileName))
	must(t, err)
	for _, path := range paths {
		name := filepath.Base(filepath.Dir(path))
		dir, files := t.TempDir(), readReleased(t, r, name)
		for file, text := range files {
			must(t, os.WriteFile(filepath.Join(dir, file), bytes.ReplaceAll(text, []byte("/etc/saru"), []byte(dir)), 0o600))
		}
		note := func(what string, v any) { all = append(all, released.FieldValues(name+": "+what, v)...) }
		must(t, testnet.Within(ns, func() error {
			cfg, err := settings.ReadAndRequirePrerequisites(filepath.Join(dir, saruFileName))
			if err != nil {
				return err
			}
			s := cfg.Shares[0]
			note("saru", struct{ Shape, Cluster, Bind, Join, MAC, Lease, Delay, Ports, Preference, Instance any }{
				settings.ShapeText(s.Shape()), s.ClusterName, s.BindAddr, s.JoinAddrs, s.SharedMAC.String(), s.Lease.String(), s.MaxWaitForSyncd.String(), s.ProbePorts, s.OwnerPreference, s.Notify.VRRPInstanceName,
			})
			if !r.Before(released.V030) {
				note("saru", struct{ Mode, Backend, Reset, Expect, Routes, Trackers any }{
					s.Mode.String(), s.File.Share.Backend, s.File.Timing.TCPResetDelay, s.File.Control.ExpectedDaemons, s.File.Share.Routes, cfg.Trackers,
				})
			}
			if files[syncdFileName] == nil {
				return nil
			}
			m, err := mirror.Load(filepath.Join(dir, syncdFileName))
			if err != nil {
				return err
			}
			note("syncd", struct{ Peers, Source, Key any }{m.UDP.Peers, m.KernelSource, m.Keys.Derive("test", 8)})
			c, err := (&loader.Loader{Files: loader.OSFiles{}}).Load(t.Context(), filepath.Join(dir, checkdFileName))
			if err != nil {
				return err
			}
			if err := c.Inherit(inherit.Read(filepath.Join(dir, checkdFileName))); err != nil {
				return err
			}
			note("checkd", struct{ Peers, Digest any }{c.Cluster.Peers, core.ConfigDigest(&c.Config)})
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
	got, err := Import(bytes.NewReader(export))
	must(t, err)
	for name, want := range readReleased(t, r, "direct") {
		if !bytes.Equal(got[name], want) {
			t.Errorf("%s is imported as %q, want %q", name, got[name], want)
		}
	}
}
