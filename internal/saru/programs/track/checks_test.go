package track

import (
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"saru/internal/saru/settings"
)

func TestFileIsReadAsByStrtol(t *testing.T) {
	path := filepath.Join(t.TempDir(), "away")
	if r := checkFile(t.Context(), path, sandbox{}); !r.passed || r.obstacle.cause != "" {
		t.Errorf("a missing file: %+v", r)
	}
	for text, passes := range map[string]bool{
		"": true, "0\n": true, "-0": true, "00 1": true, "yes": true, "0x": true, "08": true, "0.5": true, "- 1": true,
		"1\n": false, "\n -254": false, "+3 hosts": false, "0x0f": false, "010": false, "\ufeff1\r\n": false, "99999999999999999999": false,
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if r := checkFile(t.Context(), path, sandbox{}); r.passed != passes {
			t.Errorf("%q: %+v", text, r)
		}
	}
	if err := syscall.Mkfifo(path+".pipe", 0o600); err != nil {
		t.Fatal(err)
	}
	if r := checkFile(t.Context(), path+".pipe", sandbox{}); !strings.Contains(r.obstacle.cause, "use a regular file") {
		t.Errorf("a named pipe: %+v", r)
	}
}

func TestSandboxIsNamedWithItsRemedy(t *testing.T) {
	box := sandbox{isActive: true, hiddenDirs: listHiddenDirs(`90 80 8:1 / / ro - ext4 /dev/sda1 rw
91 90 8:1 /tmp/systemd-private-0a-saru.service-Xy/tmp /tmp rw - ext4 /dev/sda1 rw
92 90 0:24 /systemd/inaccessible/dir /root ro - tmpfs tmpfs rw
`)}
	for _, c := range []struct {
		r        result
		isHidden bool
	}{
		{checkFile(t.Context(), "/tmp/no/such/file", box), true},
		{checkFile(t.Context(), "/tmpfile", box), false},
		{checkCommand(t.Context(), &settings.Tracker{Subject: "sh", Args: []string{"-c", "test ! -e /root/no/such/file"}}, box), true},
	} {
		if !c.r.passed || strings.Contains(c.r.obstacle.remedy, "saru-notify.conf") != c.isHidden {
			t.Errorf("%+v", c.r)
		}
	}
	if r := checkCommand(t.Context(), &settings.Tracker{Subject: "false"}, box); r.passed || !strings.Contains(r.remedy, "saru-notify.conf") {
		t.Errorf("a failure in the sandbox: %+v", r)
	}
}

func TestCommandResultsShowNoArgumentsOrOutput(t *testing.T) {
	for line, want := range map[string]string{
		"echo zq7357":                 "true echo exits with status 0",
		"sh -c 'echo zq7357; exit 3'": "false sh exits with status 3",
		"'/no/such/program zq7357'":   "missing or not executable",
		"sh -c 'sleep 600' zq7357":    "false the check timed out",
	} {
		words, err := settings.SplitCommandLine(line)
		if err != nil {
			t.Fatal(err)
		}
		config := &settings.Tracker{Kind: settings.TrackCommand, Subject: words[0], Args: words[1:], Timeout: time.Minute}
		if strings.Contains(want, "timed out") {
			config.Timeout = 100 * time.Millisecond
		}
		r, overdue := checkOnce(t.Context(), config, (&checker{sandbox: detectSandbox}).newCheck(config), nil)
		if overdue != nil {
			<-overdue // The command must have been killed.
		}
		if got := fmt.Sprint(r.passed, " ", r.detail, r.remedy); !strings.Contains(got, want) || strings.Contains(got, "zq7357") {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}

func TestInterfaceMustExistAndBeUp(t *testing.T) {
	if r := checkInterface("no-such-if"); r.passed || !strings.Contains(r.detail, "does not exist") {
		t.Errorf("%+v", r)
	}
}

func TestProcessesAreCountedByTheirWholeName(t *testing.T) {
	sleep, err := exec.LookPath("sleep")
	if err != nil {
		t.Fatal(err)
	}
	dir, name := t.TempDir(), fmt.Sprintf("a-) Z (%08d-server", os.Getpid())
	start := func(name string) *exec.Cmd {
		path := filepath.Join(dir, name)
		_ = os.Symlink(sleep, path) // It exists at the second start.
		cmd := exec.Command(path, "600")
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })
		return cmd
	}
	unlimited := &processCheck{config: &settings.Tracker{Subject: name, MinCount: 1, MaxCount: math.MaxInt}, lister: new(processLister)}
	limited := &processCheck{config: &settings.Tracker{Subject: name, MinCount: 1, MaxCount: 1}, lister: unlimited.lister}
	await := func(c *processCheck, want string) {
		t.Helper()
		for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
			r := c.check(t.Context())
			if strings.HasPrefix(fmt.Sprint(r.passed, " ", r.detail), want) {
				return
			} else if time.Now().After(deadline) {
				t.Fatalf("got %+v, want %q", r, want)
			}
		}
	}
	start(name + "-helper")
	await(unlimited, "false no process")
	first := start(name)
	await(unlimited, "true")
	await(limited, "true")
	second := start(name)
	await(limited, "false more than 1")
	// Nobody waits for these two yet, so they stay as zombies.
	_ = first.Process.Kill()
	await(limited, "true")
	await(unlimited, "true")
	_ = second.Process.Kill()
	await(unlimited, "false no process")
}

func TestZombiesCountOnlyWithLivingThreads(t *testing.T) {
	const stat = "7 (a) b) %s 1 7 7 0 -1 4194560 1 0 0 0 0 0 0 0 20 0 %d 0 55 0"
	for text, want := range map[string]bool{fmt.Sprintf(stat, "S", 1): true, fmt.Sprintf(stat, "Z", 1): false, fmt.Sprintf(stat, "Z", 3): true} {
		if name, isAlive := parseStat([]byte(text)); name != "a) b" || isAlive != want {
			t.Errorf("%s: %q, %v", text, name, isAlive)
		}
	}
}

func FuzzParseStat(f *testing.F) {
	f.Add([]byte("7 (a) Z 1"))
	f.Add([]byte(")("))
	f.Fuzz(func(_ *testing.T, stat []byte) { parseStat(stat) })
}

func TestCommandLinesMatchAsInKeepalived(t *testing.T) {
	for _, c := range []struct {
		match, wanted, running string
		want                   bool
	}{
		{"", "/bin/db", "/bin/db -p 1", true},
		{"", "db", "/bin/db", false},
		{settings.MatchExact, "db", "db -p", false},
		{settings.MatchExact, "db -p 1", "db -p 1", true},
		{settings.MatchPartial, "db -p 1", "db -p 1 -v", true},
		{settings.MatchPartial, "db -p 1", "db -p 12", false},
		{settings.MatchInitial, "db -p 1", "db -p 12 -v", true},
		{settings.MatchInitial, "db -p 1", "db -pp 1", false},
		{settings.MatchInitial, "db -p 1", "db -p", false},
	} {
		words := strings.Fields(c.wanted)
		if got := matchesCommandLine(&settings.Tracker{Subject: words[0], Args: words[1:], Match: c.match}, strings.Fields(c.running)); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
