package checker

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"saru/health"
	"saru/internal/config"
)

func secretFile(t *testing.T, secret string) string {
	t.Helper()
	path := t.TempDir() + "/secret"
	must(t, os.WriteFile(path, []byte(secret+"\n"), 0o600))
	return path
}

// withSecret makes the file the meaning of "${it}".
func withSecret(p *health.TargetCheck, path string) *health.TargetCheck {
	return withChange(p, func(c *health.Check) { c.SecretFiles = &map[string]string{"it": path} })
}

func TestSecretFilesAreReadInAnyEncodingAndLineEnd(t *testing.T) {
	path := t.TempDir() + "/secret"
	for _, text := range []string{"a é", "a é\n", "a é \r\n\r\n", "\ufeffa é\r\n", "\n\ta é\r", "\xff\xfea\x00 \x00\xe9\x00\r\x00\n\x00"} {
		must(t, os.WriteFile(path, []byte(text), 0o600))
		if got, err := config.ReadSecret(path); got != "a é" || err != nil {
			t.Errorf("%q gives %q, %v", text, got, err)
		}
	}
}

func TestUnusableSecretFilesAreInconclusive(t *testing.T) {
	pipe := t.TempDir() + "/pipe"
	must(t, syscall.Mkfifo(pipe, 0o600))
	for _, c := range [][2]string{
		{"/missing/x78", "^password_file: open /missing/x78: no such file"},
		{"relative", "absolute path"},
		{pipe, "not a regular file"},
		{t.TempDir(), "not a regular file"},
		{secretFile(t, strings.Repeat("a", 64<<10)), "at most 64 KiB"},
		{secretFile(t, " "), "is empty"},
		{secretFile(t, password+"\nDELE 1"), "several lines"},
	} {
		expectOutcome(t, newCheck("pop", ":1", &health.Mailbox{User: "ann", PasswordFile: c[0]}), Inconclusive, c[1])
	}
	expectOutcome(t, newCheck("radius", ":1", &health.RADIUS{User: "ann", Secret: "a", PasswordFile: secretFile(t, strings.Repeat("a", 129))}), Inconclusive, "128 for password")
}

// The server accepts only the new password.
func TestSecretFilesAreReadAgain(t *testing.T) {
	path := secretFile(t, "old")
	synctest.Test(t, func(t *testing.T) {
		p := newCheck("pop", ":1", &health.Mailbox{User: "ann", PasswordFile: path})
		cc := compileCheck(p.Check)
		cc.openConn = pipeTo(func(conn net.Conn) {
			fmt.Fprintln(conn, "+OK")
			for lines := bufio.NewScanner(conn); lines.Scan(); {
				fmt.Fprintln(conn, map[bool]string{true: "-ERR", false: "+OK"}[lines.Text() == "PASS old"])
			}
		})
		write := func() error { return os.WriteFile(path, []byte("new"), 0o600) }
		for i, stage := range []struct {
			change func() error
			want   Outcome
		}{{func() error { return nil }, Failed}, {write, Passed}, {func() error { return os.Remove(path) }, Inconclusive}, {write, Passed}} {
			must(t, stage.change())
			time.Sleep(secretCacheMaxAge)
			if r := cc.run(t.Context(), p, new(runHistory)); r.Outcome != stage.want {
				t.Errorf("stage %d: %v %s, want %v", i, r.Outcome, r.Cause, stage.want)
			}
		}
	})
}

// The server's answer repeats the request.
func TestSecretsEchoedByServerAreRedacted(t *testing.T) {
	const secret = "sesame/1"
	path := secretFile(t, secret)
	echo := listen(t, func(conn net.Conn) {
		request := make([]byte, maxDatagramBytes)
		n, _ := conn.Read(request)
		fmt.Fprintf(conn, "HTTP/1.1 500 %s\r\n\r\n", strings.Join(strings.Fields(string(request[:n])), " "))
	})
	complain := func(arguments string, env ...string) *health.TargetCheck {
		return newCheck("program", ":0", &health.Program{Run: `sh -c 'echo "$* $DB"; false' sh ` + arguments, Env: env})
	}
	for _, p := range []*health.TargetCheck{
		complain("redis://ann:sesame@db.test/"),
		complain("redis://:sesame%2F1@db.test/"),
		complain("-u ann:sesame"),
		complain("--password=ses;a;me"),
		complain("", "DB=postgres://ann:sesame@db.test/"),
		withSecret(complain("", "DB=${it}"), path),
		newCheck("tcp", echo, &health.TCP{Send: "OPEN amqp://ann:sesame@db.test\n", Expect: "fine"}),
		newCheck("tcp", echo, &health.TCP{Send: "a1 LOGIN ann sesame\r\n", Expect: "fine"}),
		newCheck("tcp", echo, &health.TCP{Send: "*2\r\n$4\r\nAUTH\r\n$6\r\nsesame\r\n", Expect: "fine"}),
		newCheck("http", echo, &health.HTTP{Path: "http://ann:sesame@www.test/"}),
		newCheck("http", echo, &health.HTTP{Headers: &[]string{"X-Api-Key: sesame"}}),
		newCheck("http", echo, &health.HTTP{Headers: &[]string{"Cookie: id=sesame; a=b"}}),
		newCheck("http", echo, &health.HTTP{Body: `{"password":"sesame"}`}),
		withSecret(newCheck("http", echo, &health.HTTP{Path: "/${it}", Headers: &[]string{"X: ${it}"}, Body: "${it}"}), path),
		withSecret(stepsCheckOf(echo, nil, health.Step{SendHex: "21 ${it}", ExpectHex: "00"}), path),
	} {
		r := expectFailure(t, p, `\*\*\*`)
		for _, form := range []string{"sesame", "ses;a;me", fmt.Sprintf("%x", "sesame"), basicAuthToken("ann", "sesame")} {
			if strings.Contains(r.Cause, form) {
				t.Errorf("the log, the peers and the mail get: %s", r.Cause)
			}
		}
	}
}

func TestPasswordsInTCPDialoguesAreRedacted(t *testing.T) {
	for _, steps := range [][]health.Step{
		{{Send: "*3\r\n$4\r\nauth\r\n$3\r\nann\r\n$6\r\nsesame\r\n*1\r\n$4\r\nROLE\r\n"}},
		{{Send: "a1 login \"ann b\" \"sesame\"\r\na2 ROLE\r\n"}},
		{{Send: "a1 LOGIN ann {6+}\r\nsesame\r\n"}},
		{{Send: "a1 LOGIN ann {6}\r\n", Expect: `^\+`}, {Send: "sesame\r\n"}, {Send: "ROLE\r\n"}},
		{{Send: "a1 AUTHENTICATE PLAIN\r\n", Expect: `^\+`}, {Send: "sesame\r\n"}, {Send: "ROLE\r\n"}},
		{{Send: "AUTH LOGIN\r\n"}, {Send: "YW5u\r\n"}, {Send: "sesame\r\n"}, {Send: "ROLE\r\n"}},
		{{Send: "ann\n", Expect: "[Pp]assword:"}, {Send: "sesame\n"}, {Send: "ROLE\n"}},
	} {
		if cause := sanitizeCause("no ROLE with sesame", sortLongestFirst(guessSecretsInSteps(steps))); cause != "no ROLE with ***" {
			t.Errorf("%q: the cause is %q", steps, cause)
		}
	}
}
