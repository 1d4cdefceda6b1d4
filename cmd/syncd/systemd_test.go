package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"saru/internal/syncd/api"
	"saru/test/lib/need"
	"saru/test/lib/testnet"
)

// A systemd is a real service manager with little more than the package's unit. It runs as the
// first process of its own namespaces.
type systemd struct {
	t *testing.T
	// units is the folder of the unit files.
	units string
	pid   int
}

// newSystemd starts a systemd. It skips the test outside a guest with systemd, because the
// unit names paths such as /usr/sbin and /etc/saru.
func newSystemd(t *testing.T) *systemd {
	t.Helper()
	need.Guest(t, need.CountedClock)
	need.FreshGuest(t)
	need.Packages(t, "systemd")
	testnet.LimitClockLeaps(t)
	const manager = "/lib/systemd/systemd"
	s := &systemd{t: t, units: t.TempDir()}
	for _, name := range []string{"basic.target", "sysinit.target", "shutdown.target", "network-online.target", "default.target"} {
		write(t, filepath.Join(s.units, name), "[Unit]\nDefaultDependencies=no\n")
	}
	s.install("../../packaging/systemd/syncd.service", filepath.Join(s.units, "syncd.service"), 0o644)
	s.install("/lib/systemd/system/modprobe@.service", filepath.Join(s.units, "modprobe@.service"), 0o644)
	// --kill-child ends the manager's processes together with it.
	cmd := exec.Command("unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "--uts", "--ipc", "--cgroup",
		"sh", "-c", `mount -t tmpfs none /run && { mountpoint -q /sys/fs/cgroup || mount -t cgroup2 none /sys/fs/cgroup; } &&
		exec "$0" --system --unit=default.target --log-target=console --log-level=notice --show-status=0`, manager)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "container=lab", "SYSTEMD_UNIT_PATH=" + s.units}
	var said bytes.Buffer
	cmd.Stdout, cmd.Stderr = &said, &said
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		// The error only shows that the process was killed.
		cmd.Wait()
		if t.Failed() {
			t.Logf("systemd:\n%s", said.Bytes())
		}
	})
	testnet.Await(t, "the first process of the namespaces", func() bool {
		child, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", cmd.Process.Pid, cmd.Process.Pid))
		s.pid, _ = strconv.Atoi(strings.TrimSpace(string(child)))
		return s.pid > 0
	})
	var out []byte
	var err error
	for start := time.Now(); time.Since(start) < 2*time.Minute; time.Sleep(time.Second) {
		if out, err = s.command("systemctl", "list-units").CombinedOutput(); err == nil {
			return s
		}
	}
	t.Fatalf("systemd does not answer: %v: %s", err, out)
	return nil
}

func (s *systemd) install(from, to string, mode os.FileMode) {
	s.t.Helper()
	if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
		s.t.Fatal(err)
	}
	if err := os.WriteFile(to, read(s.t, from), mode); err != nil {
		s.t.Fatal(err)
	}
}

// command returns a command that runs in the manager's namespaces.
func (s *systemd) command(args ...string) *exec.Cmd {
	return exec.Command("nsenter", append([]string{"--target", strconv.Itoa(s.pid), "--mount", "--pid", "--"}, args...)...)
}

// systemctl runs systemctl, and checks that it succeeds or fails as expected.
func (s *systemd) systemctl(succeeds bool, args ...string) {
	s.t.Helper()
	out, err := s.command(append([]string{"systemctl"}, args...)...).CombinedOutput()
	s.t.Logf("systemctl %s: %v %s", strings.Join(args, " "), err, bytes.TrimSpace(out))
	if (err == nil) != succeeds {
		s.t.Errorf("systemctl %s: %v: %s", strings.Join(args, " "), err, out)
	}
}

// property returns a property of the service, as the manager reports it.
func (s *systemd) property(name string) string {
	s.t.Helper()
	out, err := s.command("systemctl", "show", "--value", "--property="+name, "syncd").CombinedOutput()
	if err != nil {
		s.t.Fatalf("systemctl show: %v: %s", err, out)
	}
	return strings.TrimSpace(string(out))
}

// awaitStatus waits until 'syncd status --json' meets a condition.
func (s *systemd) awaitStatus(what string, holds func(*api.Status) bool) {
	s.t.Helper()
	testnet.Await(s.t, what, func() bool {
		var st api.Status
		out, err := s.command("/usr/sbin/syncd", "status", "--json").Output()
		return err == nil && json.Unmarshal(out, &st) == nil && holds(&st)
	})
}

func (s *systemd) awaitSource(source string) {
	s.t.Helper()
	s.awaitStatus("the source is "+source, func(st *api.Status) bool { return st.Source == source })
}

// Under a real systemd the package's unit starts when syncd is ready, reloads, restarts a
// syncd that hangs, does not retry a bad configuration, and stops without leaving anything
// behind.
func TestUnitWorksUnderRealSystemd(t *testing.T) {
	need.Long(t)
	need.Prepared(t, "build")
	s := newSystemd(t)
	s.install("../../bin/syncd", "/usr/sbin/syncd", 0o755)
	if err := os.MkdirAll("/etc/saru", 0o755); err != nil {
		t.Fatal(err)
	}
	write(t, "/etc/saru/cluster.key", "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n")
	// syncd must be able to read saru.toml in its sandbox.
	write(t, "/etc/saru/saru.toml", "[cluster]\nbind = \"127.0.0.1\"\njoin = [\"127.0.0.2\"]\n")
	t.Cleanup(func() { os.Remove("/etc/saru/saru.toml") })
	configuration := func(text string) { write(t, "/etc/saru/syncd.toml", text) }
	configuration("")
	// Shorten the watchdog's timeout, so that the test can wait for it.
	drop := filepath.Join(s.units, "syncd.service.d")
	if err := os.Mkdir(drop, 0o755); err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(drop, "test.conf"), "[Service]\nWatchdogSec=6\n")
	s.systemctl(true, "daemon-reload")

	s.systemctl(true, "start", "syncd")
	if got := s.property("ActiveState"); got != "active" {
		t.Errorf("it is %s after a start", got)
	}
	pid := s.property("MainPID")
	testnet.Await(t, "it gives up the capabilities that it does not need", func() bool {
		out, err := s.command("cat", "/proc/"+pid+"/status").Output()
		return err == nil && bytes.Contains(out, []byte("CapPrm:\t0000000000003000")) && bytes.Contains(out, []byte("Seccomp:\t2"))
	})
	if s.command("sh", "-c", ": >> /proc/"+pid+"/root/proc/sys/kernel/core_pattern").Run() == nil {
		t.Error("syncd can set the program that a crash runs")
	}
	testnet.Await(t, "systemd is told how it is", func() bool { return strings.Contains(s.property("StatusText"), "0 of 0 peers up") })

	// This systemd has its own PID namespace.
	s.awaitSource("daemon")
	s.awaitStatus("the status explains the source", func(st *api.Status) bool { return strings.Contains(fmt.Sprint(*st), "runs in a container") })
	if out, err := s.command("/usr/sbin/syncd", "check").CombinedOutput(); err != nil || !bytes.Contains(out, []byte("runs in a container")) {
		t.Errorf("check: %v: %s", err, out)
	}

	configuration("[filter]\nservices = [\"web\"]\n")
	s.systemctl(false, "reload", "syncd")
	s.awaitStatus("the reload is refused", func(st *api.Status) bool { return st.ReloadError != "" })
	configuration("[filter]\nservices = [\"10.9.0.100:80\"]\n")
	s.systemctl(true, "reload", "syncd")
	s.awaitStatus("the filter is applied", func(st *api.Status) bool { return st.Filter == "10.9.0.100:80" })
	if now := s.property("MainPID"); now != pid {
		t.Errorf("reload made process %s of %s", now, pid)
	}

	// The next start shows that the unit's rights suffice for BPF.
	configuration("[kernel]\nsource = \"bpf\"\n")
	if out, err := s.command("kill", "-STOP", pid).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for deadline := time.Now().Add(5 * time.Minute); s.property("NRestarts") == "0" || s.property("ActiveState") != "active"; time.Sleep(time.Second) {
		if time.Now().After(deadline) {
			t.Fatalf("one that hangs is not started anew: it is %s, by %s, with exit status %s",
				s.property("ActiveState"), s.property("Result"), s.property("ExecMainStatus"))
		}
	}
	s.awaitSource("bpf")
	s.systemctl(true, "stop", "syncd")
	if out, _ := exec.Command("ipvsadm", "-L", "--daemon").CombinedOutput(); len(bytes.TrimSpace(out)) > 0 {
		t.Errorf("sync threads are left: %s", out)
	}
	if _, err := os.Stat("/sys/class/net/syncd0"); err == nil {
		t.Error("the tap's interface is left")
	}

	// docs/internals/observer.md withholds the rights for BPF in this way.
	write(t, filepath.Join(drop, "rights.conf"), "[Service]\nCapabilityBoundingSet=~CAP_SYS_ADMIN CAP_SYSLOG\n")
	configuration("[kernel]\nsource = \"daemon\"\n")
	s.systemctl(true, "daemon-reload")
	s.systemctl(true, "start", "syncd")
	s.awaitSource("daemon")
	s.systemctl(true, "stop", "syncd")

	configuration("[kernel]\nlimit = -1\n")
	s.systemctl(false, "start", "syncd")
	time.Sleep(3 * time.Second) // longer than RestartSec
	if state, status := s.property("ActiveState"), s.property("ExecMainStatus"); state != "failed" || status != "2" {
		t.Errorf("with a bad configuration it is %s with exit status %s", state, status)
	}
}
