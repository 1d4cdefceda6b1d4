package keepalived_test

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"saru/internal/command/configdir"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/request"
	"saru/internal/saru/settings"
	"saru/test/lib/fixture/setuptest"
)

var updateGolden = flag.Bool("update", false, "rewrite the .golden files")

func readKeepalivedSamples(t testing.TB) map[string]string {
	names, err := filepath.Glob("testdata/*.conf")
	must(t, err)
	samples := map[string]string{}
	for _, name := range names {
		text, err := os.ReadFile(name)
		must(t, err)
		samples[strings.TrimSuffix(name, ".conf")] = string(text)
	}
	return samples
}

func TestKeepalivedFilesGiveTheirGoldenResults(t *testing.T) {
	for name, text := range readKeepalivedSamples(t) {
		t.Run(filepath.Base(name), func(t *testing.T) {
			file, remarks := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.SampleScripts()), request.Request{}, text)
			setuptest.ParseSaruTOML(t, file)
			got := remarks + "\n" + file[strings.Index(file, "\n\n[")+1:]
			if *updateGolden {
				must(t, os.WriteFile(name+".golden", []byte(got), 0o644))
			}
			want, err := os.ReadFile(name + ".golden")
			if must(t, err); got != string(want) {
				t.Errorf("got\n%s\nwant\n%s", got, want)
			}
		})
	}
}

func TestFilesOfBothDirectorsGiveOneResult(t *testing.T) {
	for _, c := range []struct {
		first, second string
		// isRunning means that keepalived runs, and the first director has the address.
		isRunning bool
	}{
		{first: "state MASTER\npriority 101", second: "state BACKUP\npriority 100", isRunning: false},
		{first: "state MASTER\npriority 255", second: "state BACKUP\npriority 254", isRunning: false},
		{first: "state MASTER\npriority 50", second: "state BACKUP\npriority 40", isRunning: true},
		{first: "state BACKUP\npriority 100", second: "state BACKUP\npriority 90", isRunning: true},
		{first: "priority 150", second: "priority 120", isRunning: true},
		{first: "state BACKUP\nnopreempt\npriority 110", second: "state BACKUP\nnopreempt\npriority 90", isRunning: false},
		{first: "state BACKUP\nnopreempt\npriority 150", second: "state BACKUP\nnopreempt\npriority 120", isRunning: true},
		{first: "state BACKUP\npreempt_delay 9\npriority 150", second: "state BACKUP\npreempt_delay 9\npriority 100", isRunning: true},
	} {
		first, second := setuptest.NewMachine(setuptest.FakeDisk{}), setuptest.NewMachine(setuptest.FakeDisk{})
		second.Addresses = []machine.Addr{{Prefix: netip.MustParsePrefix("10.9.0.3/24"), Device: "eth0"}}
		if first.RunsKeepalived, second.RunsKeepalived = c.isRunning, c.isRunning; !c.isRunning {
			first.Addresses = first.Addresses[1:]
		}
		a, _ := setuptest.ConvertKeepalived(t, first, request.Request{}, setuptest.FormatInstance("A", "10.9.0.100", c.first))
		b, _ := setuptest.ConvertKeepalived(t, second, request.Request{}, setuptest.FormatInstance("A", "10.9.0.100", c.second))
		if shares, _ := setuptest.ParseSaruTOML(t, a); a != b || !slices.Equal(shares[0].PreferredOwners, []string{"10.9.0.2"}) {
			t.Errorf("%+v:\n%s\n%s", c, a, b)
		}
	}
}

func TestUnknownPreferenceIsATaskUntilTheFlagSettlesIt(t *testing.T) {
	text := setuptest.FormatInstance("A", "10.9.0.110", "priority 120")
	if file, remarks := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{}), request.Request{}, text); strings.Contains(file, "prefer") || !strings.Contains(remarks, "k: TO DO: it is assumed that no director is preferred") {
		t.Errorf("%s\n%s", file, remarks)
	}
	if file, remarks := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{}), request.Request{PreferredDirectors: request.ListFlag{"wendy"}}, text); !strings.Contains(file, `prefer    = ["wendy"]`) || strings.Contains(remarks, "prefer") {
		t.Errorf("%s\n%s", file, remarks)
	}
}

func TestAnotherModeNamesWhatIsLostAndKeepsTrackers(t *testing.T) {
	text := strings.Replace(readKeepalivedSamples(t)["testdata/router"], "dev eth1", "dev eth1 label eth1:0", 1)
	file, remarks := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{}), request.Request{Mode: "flood"}, text)
	for _, want := range []string{"virtual routes and rules are not taken", "notify_master is a comment", "of vrrp_sync_group GATE move apart", "it is no gateway", "without a label"} {
		if !strings.Contains(remarks, want) {
			t.Errorf("want %q in\n%s", want, remarks)
		}
	}
	if _, trackers := setuptest.ParseSaruTOML(t, file); len(trackers) == 0 || trackers[0].Interface != "eth5" {
		t.Error(file)
	}
}

func TestSurplusInstancesAreMergedByOwner(t *testing.T) {
	var text string
	for i := range 40 {
		text += setuptest.FormatInstance(fmt.Sprint("I", i), fmt.Sprint("10.9.0.", 110+i), "state "+[]string{"MASTER", "BACKUP"}[i%2])
	}
	file, remarks := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{}), request.Request{}, text)
	shares, _ := setuptest.ParseSaruTOML(t, file)
	count := 0
	for _, s := range shares {
		for _, a := range s.Addresses {
			count++
			if want := fmt.Sprint("10.9.0.", 2+netip.MustParseAddr(a).As4()[3]%2); s.PreferredOwners[0] != want {
				t.Errorf("%s prefers %v, want %s", a, s.PreferredOwners, want)
			}
		}
	}
	if len(shares) != settings.MaxShares || count != 40 || !strings.Contains(remarks, "moves and fails together with vrrp_instance I1") {
		t.Errorf("%s\n%s", file, remarks)
	}
}

func TestMergedSharesStayWithinTheLimitOfAddresses(t *testing.T) {
	var text string
	for i := range 200 {
		text += setuptest.FormatInstance(fmt.Sprint("I", i), fmt.Sprintf("~SEQ(j,1,8) 10.60.%d.${j}", i), "state MASTER")
	}
	file, _ := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{}), request.Request{}, text)
	shares, _ := setuptest.ParseSaruTOML(t, file)
	count := 0
	for _, s := range shares {
		count += len(s.Addresses)
		if len(s.Addresses) > settings.MaxVIPs {
			t.Errorf("a share has %d addresses", len(s.Addresses))
		}
	}
	if count != 1600 {
		t.Errorf("the shares have %d addresses, want 1600", count)
	}
}

// keepalived 2.2.7 gave its program just these arguments.
func TestCommandsGetTheArgumentsThatKeepalivedGave(t *testing.T) {
	for args, want := range map[string]string{
		`a 'b c'`:          "[a][b c]",
		`a || exit 1`:      "[a][||][exit][1]",
		`$HOME * a;b 2>&1`: "[$HOME][*][a;b][2>&1]",
		`\"a b\" c`:        "[a b][c]",
		`"a"b c`:           "[ab][c]",
		`it\\'s a\\\\b`:    `[it's][a\b]`,
		`'a\\tb' \x41\102`: "[a\tb][AB]",
		`'' x`:             "[][x]",
	} {
		command, _ := setuptest.ConvertCheck(t, `script "printf [%s] `+args+`"`)
		if got, _ := setuptest.RunCommandLine(t, command); got != want {
			t.Errorf("%s became %s, which prints %s, want %s", args, command, got, want)
		}
	}
}

func TestMissingCheckScriptFailsOnlyWhereItExists(t *testing.T) {
	path := filepath.Join(t.TempDir(), "check.sh")
	command, remarks := setuptest.ConvertCheck(t, `script "`+path+` 7"`)
	if _, status := setuptest.RunCommandLine(t, command); status != 0 || !strings.Contains(remarks, "was not seen") {
		t.Errorf("status %d, remarks %s", status, remarks)
	}
	must(t, os.WriteFile(path, []byte("#!/bin/sh\nexit $1\n"), 0o755))
	if _, status := setuptest.RunCommandLine(t, command); status != 7 {
		t.Errorf("status %d, want 7", status)
	}
}

func TestScriptsOfAGroupAndItsInstancesAllRun(t *testing.T) {
	text := "vrrp_sync_group G {\ngroup {\nA\n}\nnotify \"/bin/echo 'the group'\"\nnotify_master /bin/false\n}\n" +
		setuptest.FormatInstance("A", "10.9.0.110", "notify /bin/echo", `notify_master "/bin/echo up"`)
	file, _ := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{}), request.Request{}, text)
	shares, _ := setuptest.ParseSaruTOML(t, file)
	if out, status := setuptest.RunCommandLine(t, shares[0].Notify.KeepalivedCommand, "GROUP", "G", "MASTER", "0"); !slices.Equal(slices.Sorted(strings.Lines(out)), []string{"INSTANCE A MASTER 100\n", "the group GROUP G MASTER 0\n"}) || status != 0 {
		t.Errorf("status %d, output %q", status, out)
	}
	if out, status := setuptest.RunCommandLine(t, shares[0].Notify.MasterCommand); out != "up\n" || status != 1 {
		t.Errorf("status %d, output %q", status, out)
	}
}

// Whichever words of a file are replaced, init refuses it or writes a file that saru takes.
func TestFilesWithWrongWordsConvertToValidFiles(t *testing.T) {
	samples, random := readKeepalivedSamples(t), rand.New(rand.NewPCG(1, 2))
	odd := []string{"", `""`, `" "`, `"'"`, `\`, `"\x00"`, `"\xff"`, "0", "-1", "255", "99999999999", "NaN", "|", "a/b", "é", "\u00a0", `"\n"`, "weight", "dev", "{", "}"}
	for _, name := range slices.Sorted(maps.Keys(samples)) {
		for range 60 {
			words := strings.Split(strings.ReplaceAll(strings.ReplaceAll(samples[name], "    ", ""), "\n", " \n "), " ")
			for range 3 {
				words[random.IntN(len(words))] = odd[random.IntN(len(odd))]
			}
			text := strings.Join(words, " ")
			files, _, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(setuptest.FakeDisk{"k": text}), request.Request{ConvertFrom: "k", Peers: request.ListFlag{"wendy"}}, nil, "/")
			if err == nil {
				setuptest.ParseSaruTOML(t, string(files[configdir.SaruFile]))
			}
		}
	}
}

// No text in an old configuration adds a key to saru.toml, or makes a tracker or a script that
// saru refuses.
func FuzzMake(f *testing.F) {
	f.Add(setuptest.VRRPInstance+setuptest.Scripts+setuptest.VirtualServer, setuptest.Resources)
	f.Add("ucast eth0\nping_group a\nrespawn", "walter 10.9.0.100/\"x LVSSyncDaemonSwap::master \\")
	for _, text := range readKeepalivedSamples(f) {
		f.Add(text, "")
	}
	f.Fuzz(func(t *testing.T, text, resources string) {
		d := setuptest.HeartbeatFiles(text, resources)
		d["keepalived.conf"] = text
		for from := range d {
			files, _, err := setuptest.GenerateFiles(t.Context(), setuptest.NewMachine(d), request.Request{ConvertFrom: from, Interface: "eth0", Peers: request.ListFlag{"wendy"}, Mode: "single"}, nil, "/")
			if err == nil && !strings.Contains(string(files[configdir.SaruFile]), "\nresources") {
				setuptest.ParseSaruTOML(t, string(files[configdir.SaruFile]))
			}
		}
	})
}

func TestNoGuessedGatewayChoosesTheMode(t *testing.T) {
	text := readKeepalivedSamples(t)["testdata/nat-pair"]
	fromBoth, _ := setuptest.ConvertAll(t, text, text)
	fromOne, _ := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{}), request.Request{}, text)
	if !strings.Contains(fromBoth, `"single"`) || !strings.Contains(fromOne, `"single"`) {
		t.Error(fromBoth, fromOne)
	}
	// Up to 0.3.0 the line without --gateway gave this file, which must not be in its way.
	present, _ := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{}), request.Request{Mode: "flood"}, text)
	again, _ := setuptest.ConvertKeepalived(t, setuptest.NewMachine(setuptest.FakeDisk{"/etc/saru/saru.toml": present}), request.Request{}, text)
	if again != present || !strings.Contains(present, "[share.inside]") {
		t.Errorf("got\n%s\nwant\n%s", again, present)
	}
}
