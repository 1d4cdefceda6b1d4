package host

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// unitMountWrapper returns a command that runs another one with /proc/sys mounted as under the
// unit: read-only (ProtectKernelTunables), except for some folders.
func unitMountWrapper(t *testing.T) []string {
	var steps strings.Builder
	mount := func(path, mode string) {
		fmt.Fprintf(&steps, "mount --bind %[1]s %[1]s && mount -o remount,bind,%[2]s %[1]s && ", path, mode)
	}
	if sarulab.UnitValue(t, "ProtectKernelTunables") == "yes" {
		mount("/proc/sys", "ro")
	}
	for path := range strings.FieldsSeq(sarulab.UnitValue(t, "ReadWritePaths")) {
		if strings.HasPrefix(path, "/proc/sys/") {
			mount(path, "rw")
		}
	}
	return []string{"unshare", "--mount", "sh", "-c", steps.String() + `exec "$@"`, "sh"}
}

// saru runs with only the unit's capabilities, without new privileges, and with the unit's
// view of /proc/sys. It serves, reports readiness to systemd and feeds the watchdog. It cannot
// write sysctls outside the network's.
func TestDaemonServesInSystemdUnitSandbox(t *testing.T) {
	const key = "CapabilityBoundingSet"
	unit, dropIn := sarulab.UnitValue(t, key), sarulab.SystemdValue(t, "saru-bpf.conf", key)
	t.Run("nftables", func(t *testing.T) { testUnderUnitRestrictions(t, "backend = 'nftables'", unit) })
	t.Run("bpf", func(t *testing.T) { testUnderUnitRestrictions(t, "backend = 'bpf'", unit) })
	t.Run("bpf with the drop-in", func(t *testing.T) {
		testUnderUnitRestrictions(t, "mode = 'flood'\nbackend = 'bpf'\nxdp = true", unit+" "+dropIn)
	})
}

func testUnderUnitRestrictions(t *testing.T, share, capabilities string) {
	need.Programs(t, "setpriv")
	l := sarulab.New(t, 1, "")
	d := l.Nodes[0]
	l.EditConfig("[share]", "[share]\n"+share)
	var caps []string
	for c := range strings.FieldsSeq(capabilities) {
		caps = append(caps, "+"+strings.ToLower(strings.TrimPrefix(c, "CAP_")))
	}
	expect := d.StartNotifying(append(unitMountWrapper(t), "setpriv", "--no-new-privs", "--bounding-set", "-all,"+strings.Join(caps, ","))...)
	expect("READY=1")
	l.AwaitBuckets("serves", l.SharedBy(1))
	expect(strings.Repeat("WATCHDOG=1\n", 3))
	expect("STATUS=healthy")
	if st, err := d.Status(); err != nil || !st.Engine.HasRealtimePriority {
		t.Errorf("no real-time class under the unit's rules: %+v, %v", st, err)
	}
	pattern, err := os.OpenFile(fmt.Sprintf("/proc/%d/root/proc/sys/kernel/core_pattern", d.Cmd.Process.Pid), os.O_WRONLY|os.O_APPEND, 0)
	if !errors.Is(err, syscall.EROFS) {
		t.Errorf("saru can set the program that a crash runs: %v", err)
		pattern.Close()
	}
	d.Signal(syscall.SIGTERM)
	expect("STOPPING=1")
	if code := d.Wait(); code != 0 {
		t.Errorf("exit status %d after SIGTERM", code)
	}
	l.CheckKernelIsClean(d)
}

// systemd itself finds nothing wrong with the unit.
func TestUnitsPassSystemdAnalyze(t *testing.T) {
	need.Packages(t, "systemd")
	b, err := os.ReadFile(sarulab.PackagingDir + "/systemd/saru.service")
	if err != nil {
		t.Fatal(err)
	}
	exe := sarulab.Program(t)
	unit := filepath.Join(t.TempDir(), "saru.service")
	text := strings.ReplaceAll(string(b), "/usr/sbin/saru", exe)
	if err := os.WriteFile(unit, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("systemd-analyze", "verify", "--man=no", unit).CombinedOutput(); err != nil || strings.Contains(string(out), "saru.service") {
		t.Errorf("systemd-analyze verify: %v: %s", err, out)
	}
	sleep := writeSleepUnit(t, filepath.Dir(unit), exe)
	if out, err := exec.Command("systemd-analyze", "verify", "--man=no", unit, sleep).CombinedOutput(); err != nil || strings.Contains(string(out), "saru-sleep.service:") {
		t.Errorf("systemd-analyze verify: %v: %s", err, out)
	}
	out, err := exec.Command("systemd-analyze", "security", "--offline=true", "--threshold=45", unit).CombinedOutput()
	if err != nil && strings.Contains(string(out), "exposure") {
		t.Errorf("systemd-analyze security: %v: %s", err, out)
	}
}

// writeSleepUnit writes the unit that gives the share away before a suspend into dir, with exe
// as the binary. It returns the unit's path.
func writeSleepUnit(t *testing.T, dir, exe string) string {
	t.Helper()
	b, err := os.ReadFile(sarulab.PackagingDir + "/systemd/saru-sleep.service")
	if err != nil {
		t.Fatal(err)
	}
	unit := filepath.Join(dir, "saru-sleep.service")
	if err := os.WriteFile(unit, []byte(strings.ReplaceAll(string(b), "/usr/sbin/saru", exe)), 0o644); err != nil {
		t.Fatal(err)
	}
	return unit
}

// The script for SysV init starts saru, shows its status, and stops it.
func TestInitScriptStartsReloadsAndStops(t *testing.T) {
	need.Programs(t, "start-stop-daemon")
	l := sarulab.New(t, 1, "")
	d := l.Nodes[0]
	exe := sarulab.Program(t)
	script := func(args ...string) (string, int) {
		cmd := exec.Command("sh", append([]string{sarulab.PackagingDir + "/sysv/saru"}, args...)...)
		cmd.Env = append(os.Environ(), sarulab.RunMainEnv+"=1", "DAEMON="+exe, "CONFIG="+d.Conf, "PIDFILE="+l.Dir+"/pid")
		var out strings.Builder
		cmd.Stdout, cmd.Stderr = &out, &out
		if err := sarulab.InNamespace(d.NS, cmd.Run); err != nil && cmd.ProcessState == nil {
			t.Fatal(err)
		}
		return out.String(), cmd.ProcessState.ExitCode()
	}
	if out, code := script("status"); code == 0 {
		t.Errorf("status before the start: %d %s", code, out)
	}
	// A late address must not hold up the boot.
	l.RunIn(d.NS, "ip addr flush dev eth0")
	if out, code := script("start"); code != 0 {
		t.Fatalf("start: %d %s", code, out)
	}
	t.Cleanup(func() { script("stop") })
	l.RunIn(d.NS, "ip addr add 10.9.0.2/24 dev eth0")
	l.AwaitBuckets("serves", func(map[string]int) bool {
		st, err := d.Status()
		return err == nil && st.Share.OpenBuckets == 256
	})
	for _, args := range []string{"status", "start", "reload"} {
		if out, code := script(args); code != 0 {
			t.Errorf("%s: %d %s", args, code, out)
		}
	}
	if out, err := d.Saru("events"); err != nil || !strings.Contains(out, "saru.toml was reloaded") {
		t.Errorf("after a reload: %v %s", err, out)
	}
	if out, code := script("stop"); code != 0 {
		t.Errorf("stop: %d %s", code, out)
	}
	if out, code := script("status"); code == 0 {
		t.Errorf("status after the stop: %d %s", code, out)
	}
	l.CheckKernelIsClean(d)
	b, err := os.ReadFile(d.Conf)
	l.Must(err)
	l.Must(os.WriteFile(d.Conf, append(b, "colour = 1\n"...), 0o600))
	if out, code := script("start"); code != 2 || !strings.Contains(out, "colour") {
		t.Errorf("start with a bad configuration: %d %s", code, out)
	}
}

// packagedWords returns the words of all lines of a packaged file that begin with key.
func packagedWords(t *testing.T, file, key string) (words []string) {
	t.Helper()
	text, err := os.ReadFile(sarulab.PackagingDir + "/" + file)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if rest, is := strings.CutPrefix(line, key); is {
			words = append(words, strings.Fields(rest)...)
		}
	}
	return words
}

// Programs that fill IPVS or flush the firewall start before both daemons and stop after them.
// systemd stops units in reverse order by itself; an LSB header has to say both.
func TestSystemdUnitsStartAfterIPVSAndFirewallTools(t *testing.T) {
	others := []string{"keepalived", "ldirectord", "ipvsadm", "nftables", "firewalld"}
	for daemon, earlier := range map[string][]string{"syncd": others, "saru": append([]string{"syncd"}, others...)} {
		for _, name := range earlier {
			for _, c := range []struct{ file, key, word string }{
				{"systemd/" + daemon + ".service", "After=", name + ".service"},
				{"sysv/" + daemon, "# Should-Start:", name},
				{"sysv/" + daemon, "# Should-Stop:", name},
			} {
				if !slices.Contains(packagedWords(t, c.file, c.key), c.word) {
					t.Errorf("%s: %s lacks %s", c.file, c.key, c.word)
				}
			}
		}
	}
}

// An unmanaged lo would lose the addresses of the operator's profile.
func TestNetworkManagerKeepsItsDevices(t *testing.T) {
	if got := packagedWords(t, "network/NetworkManager-saru.conf", "unmanaged-devices"); len(got) > 0 {
		t.Errorf("unmanaged-devices%s", got)
	}
}
