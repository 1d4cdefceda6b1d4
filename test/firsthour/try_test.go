package firsthour

import (
	"bufio"
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"saru/test/lab"
	"saru/test/need"
)

func TestTryKeepsAllConnectionsWithIPVS(t *testing.T) {
	need.Guest(t, need.CountedClock)
	need.OnlyTarget(t, "test-guides")
	limitClockLeaps(t)
	must(t, lab.Preload(repoPath(t, "bin/try"), repoPath(t, "bin/saru"), repoPath(t, "bin/syncd"), repoPath(t, "bin/checkd")))
	term, finish := startOnTerminal(t, newTryCommand(t))
	term.await(`(?s)with IPVS, saru, syncd and checkd.*d2 loses its power in.*d2 +serves +[1-9]\d  #.*all +100  to real servers r1: [1-9]\d, r2: [1-9]\d`)

	m := term.await(`d2 lost its power: gap (\d+) ms, (\d+) of 100 connections survived`)
	// On the counted clock no load delays the takeover. The lease is 300 ms, and a client that
	// waited for TCP to repeat its SYN would see a gap of one second.
	if gap := atoi(t, m[1]); gap < 150 || gap > 500 || m[2] != "100" {
		t.Errorf("%s; want about one lease, and all connections", m[0])
	}
	term.await(`d2 +no power +0 `)

	for _, step := range []struct{ keys, change, row string }{
		{"2", "d2 came back", `d2 +serves +[1-9]\d `},
		{"3", "d3 lost its power", `d3 +no power +0 `},
		{"d1", "d1 was drained", `d2 +serves +100 `},
	} {
		term.press(step.keys)
		// The connections must have moved by the time that the result appears.
		screen := term.await(step.change + `: (?s:.*)`)[0]
		if want := `(?s), 100 of 100 connections survived.*` + step.row + `.*; 0 lost so far`; !regexp.MustCompile(want).MatchString(screen) {
			t.Errorf("the screen does not match %s", want)
		}
		// docs/try.png shows one of these screens.
		t.Logf("with colors: %q", term.coloredScreen())
	}
	term.press("s")
	term.await(`(?s)d2# saru status.*1 of 3 directors serve`)
	term.press("q")
	must(t, finish())
}

func TestTryFollowsKeysAndTerminalSize(t *testing.T) {
	need.Root(t)
	need.OnlyTarget(t, "test-guides")
	t.Parallel()
	term, finish := startOnTerminal(t, newTryCommand(t))
	m := term.await(`(?s)d2 loses its power in.*d2 +serves +(\d+)  #.*all +100 `)
	victims := atoi(t, m[1])
	survived := atoi(t, term.await(`d2 lost its power: gap \d+ ms, (\d+) of 100 connections survived`)[1])
	if !lab.HasIPVS() {
		term.await(`(?s)This kernel has no IPVS.*'make demo'`)
		if victims == 0 || survived > 100-victims {
			t.Errorf("%d connections survived, although %d ended on d2", survived, victims)
		}
	}

	term.press("d1")
	term.await(`(?s)d1 was drained: .*d1 +drained`)
	term.press("3")
	term.await(`d3 is the last director that serves`)
	term.press("s")
	term.await(`1 of 3 directors serve`)
	term.press("s2")
	term.await(`(?s)d2 came back: .*d2 +serves`)
	term.press("1")
	term.await(`d1 lost its power: `)
	term.press("1")
	term.await(`(?s)d1 came back: .*d1 +serves`)
	term.press("d3d3")
	term.await(`(?s)d3 was undrained: .*d3 +serves`)

	term.resize(20, 2)
	term.await(`^d3 was undrained: ..\n\[q\] quit  \[1 2 3\] cu$`)
	term.resize(80, 24)
	term.await(`DIRECTOR`)
	term.press("q")
	must(t, finish())
	term.await(`(?s)the shell's screen.*d3 was undrained: `)
}

func TestTryRestoresTerminalAtEveryExit(t *testing.T) {
	need.Root(t)
	need.OnlyTarget(t, "test-guides")
	for name, end := range map[string]func(*terminal, *exec.Cmd){
		"Ctrl-C":         func(term *terminal, _ *exec.Cmd) { term.press("\x03") },
		"Ctrl-Backslash": func(term *terminal, _ *exec.Cmd) { term.press("\x1c") },
		"Ctrl-Z, Ctrl-D": func(term *terminal, _ *exec.Cmd) { term.press("\x1a\x04") },
		"SIGTERM":        func(_ *terminal, cmd *exec.Cmd) { cmd.Process.Signal(syscall.SIGTERM) },
		"SIGHUP":         func(_ *terminal, cmd *exec.Cmd) { cmd.Process.Signal(syscall.SIGHUP) },
	} {
		t.Run(name, func(t *testing.T) {
			cmd := newTryCommand(t)
			term, finish := startOnTerminal(t, cmd)
			term.await(`Starting`)
			end(term, cmd)
			must(t, finish())
		})
	}
	t.Run("a failure", func(t *testing.T) {
		bin := t.TempDir()
		for _, name := range []string{"saru", "syncd", "checkd"} {
			must(t, os.WriteFile(filepath.Join(bin, name), []byte("#!/bin/sh\n[ $3 = init ] || { echo out of order; exit 1; }\n"), 0o755))
		}
		term, finish := startOnTerminal(t, newTryCommand(t, "-bin", bin))
		if finish() == nil {
			t.Error("the exit status is 0")
		}
		term.await(`try: \w+ on d\d has ended:\nout of order`)
	})
}

func TestTryWithoutTerminalPrintsLinesAndEnds(t *testing.T) {
	need.Root(t)
	need.OnlyTarget(t, "test-guides")
	t.Parallel()
	out, err := newTryCommand(t).CombinedOutput()
	t.Logf("\n%s", out)
	must(t, err)
	want := regexp.MustCompile(`(?s)100 connections are open: d1: \d+, d2: [1-9].*d2 lost its power: gap \d+ ms, \d+ of 100 .* d2: 0,.*d2 came back: `)
	if !want.Match(out) || bytes.ContainsAny(out, "\x1b\r") {
		t.Errorf("want plain lines that match %s", want)
	}
}

func TestTryCleansUpWhenItsReaderLeaves(t *testing.T) {
	need.Root(t)
	need.OnlyTarget(t, "test-guides")
	cmd := newTryCommand(t)
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	bufio.NewScanner(out).Scan()
	out.Close()
	must(t, cmd.Wait())
}

// newTryCommand returns the command of "make try". At the test's end no file or process of it may
// be left.
func newTryCommand(t *testing.T, args ...string) *exec.Cmd {
	program := requirePrepared(t, "test-guides", "bin/try")
	tmp := t.TempDir()
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	cmd := exec.CommandContext(ctx, program, append([]string{"-bin", repoPath(t, "bin")}, args...)...)
	cmd.Env = append(cmd.Environ(), "TMPDIR="+tmp)
	before := statInstallation()
	t.Cleanup(func() {
		cancel()
		if left, _ := os.ReadDir(tmp); len(left) > 0 {
			t.Errorf("it left the files %v", left)
		}
		environments, _ := filepath.Glob("/proc/[0-9]*/environ")
		for _, path := range environments {
			if env, _ := os.ReadFile(path); bytes.Contains(env, []byte("TMPDIR="+tmp)) {
				t.Errorf("it left the process %s", filepath.Dir(path))
			}
		}
		if after := statInstallation(); after != before {
			t.Errorf("/etc/saru and /run/saru were last changed at %v, and now at %v", before, after)
		}
	})
	return cmd
}

// statInstallation returns when /etc/saru and /run/saru were changed, or zero if they are absent.
func statInstallation() (changed [2]time.Time) {
	for i, dir := range []string{"/etc/saru", "/run/saru"} {
		if info, err := os.Stat(dir); err == nil {
			changed[i] = info.ModTime()
		}
	}
	return changed
}

// startOnTerminal starts cmd. finish waits for its end, and checks that the terminal is as before.
func startOnTerminal(t *testing.T, cmd *exec.Cmd) (term *terminal, finish func() error) {
	term = newTerminal(t)
	before := term.mode()
	term.attach(cmd)
	must(t, cmd.Start())
	return term, func() error {
		err := cmd.Wait()
		if after := term.mode(); after != before {
			t.Errorf("the terminal's mode was %+v, and is %+v", before, after)
		}
		for deadline := time.Now().Add(10 * time.Second); !strings.Contains(term.written(), leaveAlternateScreen); time.Sleep(10 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatal("the shell's screen and the cursor are not back")
			}
		}
		return err
	}
}

func atoi(t *testing.T, s string) int {
	n, err := strconv.Atoi(s)
	must(t, err)
	return n
}
