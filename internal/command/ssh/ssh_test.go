package ssh

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"saru/internal/config"
)

// installPrograms puts shell scripts at the front of PATH, and returns their folder.
func installPrograms(t *testing.T, scripts map[string]string) string {
	dir := t.TempDir()
	for name, script := range scripts {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir+":/usr/bin:/bin")
	return dir
}

// fakeLogin prints its arguments but the last, which it gives to a shell as sshd does.
const fakeLogin = `while [ $# -gt 1 ]; do printf '<%s>' "$1"; shift; done; exec sh -c "$1"`

func run(t *testing.T, command, host string, args ...string) (string, error) {
	t.Helper()
	s, err := NewClient(command)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	return s.Run(t.Context(), host, []byte("input"), args...)
}

func TestArgumentsAndInputArriveUnchanged(t *testing.T) {
	installPrograms(t, map[string]string{"login": fakeLogin, "saru": `printf '[%s]' "$@"; cat`})
	args := []string{"init", "", "a b", "it's", `"$(echo x)"`, "`echo y`; echo z", "*", `\`, "-o", "two\nlines"}
	out, err := run(t, "login", "d2", args...)
	if want := "<d2>[" + strings.Join(args, "][") + "]input"; out != want || err != nil {
		t.Errorf("got %q, %v; want %q", out, err, want)
	}
}

func TestCommandNamesPortUserAndSudo(t *testing.T) {
	dir := installPrograms(t, map[string]string{"login": fakeLogin, "saru": "exit 9", "sudo": `echo sudo "$@"`})
	out, err := run(t, "login -p 2222 admin@{} sudo -n", "10.9.0.3", "reload")
	if want := "<-p><2222><admin@10.9.0.3>sudo -n " + dir + "/saru reload\n"; out != want || err != nil {
		t.Errorf("got %q, %v; want %q", out, err, want)
	}
}

func TestOperatorsOptionsComeBeforeOurs(t *testing.T) {
	installPrograms(t, map[string]string{"ssh": fakeLogin, "saru": ""})
	out, err := run(t, "ssh -oConnectTimeout=1", "d2")
	_, socket, _ := strings.Cut(out, "ControlPath=")
	if !strings.HasPrefix(out, "<-oConnectTimeout=1><-T>") || !strings.HasSuffix(socket, "/0><d2>") || err != nil {
		t.Fatalf("got %q, %v", out, err)
	}
	if _, err := os.Stat(filepath.Dir(socket)); err == nil {
		t.Error("the folder of the control sockets is left")
	}
}

func TestBadCommandsAndHostsAreRefused(t *testing.T) {
	installPrograms(t, map[string]string{"login": "echo ran"})
	for _, command := range []string{"", " ", "{}", "login 'open", "login -l admin sudo", "login {} {}", "login {} -p 22", "no-such-program"} {
		if _, err := NewClient(command); config.ExitStatus(err) != config.BadInputStatus {
			t.Errorf("--ssh %q: %v", command, err)
		}
	}
	for _, host := range []string{"", "-v", "a@-v", "-l@a", "a b", "a;b", "$a", "a\n", "a/b"} {
		if out, err := run(t, "login", host); out != "" || config.ExitStatus(err) != config.BadInputStatus {
			t.Errorf("host %q: %q, %v", host, out, err)
		}
	}
}

func TestFailuresAreOneLineOfText(t *testing.T) {
	for script, want := range map[string]string{
		`printf 'ssh: No route to host\r\n' >&2; exit 255`:                       "not reached: ssh: No route to host",
		`echo "saru: unknown flag: --force; see 'saru init --help'" >&2; exit 2`: "its saru is too old for this command; upgrade it",
		`printf 'saru: one\n\033[2Jtwo\n' >&2; exit 1`:                           "one; ?[2Jtwo",
		"exit 127": "saru is not installed there, or not in PATH, /usr/sbin or /usr/local/sbin",
		"exit 3":   "exit status 3",
	} {
		installPrograms(t, map[string]string{"login": script})
		var failure *Error
		if _, err := run(t, "login", "d2"); !errors.As(err, &failure) || err.Error() != want {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestOutputIsBoundedAndPrintable(t *testing.T) {
	installPrograms(t, map[string]string{"login": "head -c 3000000 /dev/zero"})
	if out, err := run(t, "login", "d2"); out != strings.Repeat("?", maxOutput) || err != nil {
		t.Errorf("%d bytes, %v", len(out), err)
	}
}
