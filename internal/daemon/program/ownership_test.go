package program

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"saru/test/lib/need"
)

// newScriptDir returns a folder that all users can enter. It has the script bin/check, which prints "ran".
func newScriptDir(t *testing.T, prepare string) string {
	dir := t.TempDir()
	cmd := exec.Command("sh", "-ec", `chmod 755 .. .; mkdir -m 755 bin; printf '#!/bin/sh\necho ran\n' >bin/check; chmod 755 bin/check; `+prepare)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", prepare, err, out)
	}
	return dir
}

// expectOutcome requires that the command is refused for the file culprit in dir, or runs if that is "".
func expectOutcome(t *testing.T, c Command, dir, culprit string) {
	t.Helper()
	for _, c.ThroughShell = range []bool{false, true} {
		r, err := c.Run(t.Context())
		refusal, isRefused := errors.AsType[*RefusedError](err)
		switch {
		case culprit == "" && (err != nil || !strings.Contains(string(r.Output), "ran")):
			t.Errorf("%q did not run: %q, %v", c.Args, r.Output, err)
		case culprit != "" && (!isRefused || refusal.Path != filepath.Join(dir, culprit) || len(r.Output) > 0):
			t.Errorf("%q gives %q, %v; want a refusal for %s", c.Args, r.Output, err, culprit)
		case (c.CheckOwnership(t.Context()) != nil) != isRefused:
			t.Errorf("%q: CheckOwnership gives %v, and Run %v", c.Args, c.CheckOwnership(t.Context()), err)
		}
	}
}

func TestRootRunsNoFileThatAnotherUserCanReplace(t *testing.T) {
	need.Root(t)
	for _, c := range []struct{ prepare, program, culprit string }{
		{":", "bin/check", ""},
		{"chmod 775 bin bin/check", "bin/check", ""},
		{"chgrp 4242 bin bin/check", "bin/check", ""},
		{"chmod 1777 bin", "bin/check", ""},
		{"ln -s bin/../bin/check link", "link", ""},
		{"chown 4242 bin/check", "bin/check", "bin/check"},
		{"chown 4242 bin", "bin/check", "bin"},
		{"chmod o+w bin/check", "bin/check", "bin/check"},
		{"chmod 1757 bin/check", "bin/check", "bin/check"},
		{"chmod o+w bin", "bin/check", "bin"},
		{"chgrp 4242 bin; chmod g+w bin", "bin/check", "bin"},
		{"chmod 1777 bin", "bin/missing", "bin"},
		{"chmod 1777 .; ln -s bin/check link; chown -h 4242 link", "link", "link"},
		{"ln -s $PWD/bin/check link; chown 4242 bin", "link", "bin"},
		{"mkdir -m 777 open; ln -s ../bin/check open/hop; ln -s open/hop link", "link", "open"},
		{"mkdir -p deep/er; cp bin/check deep; chown 4242 deep/check; ln -s ../deep/er bin/link", "bin/link/../check", "deep/check"},
		{`cp /bin/sh shell; chown 4242 shell; sed -i "1s|.*|#!$PWD/shell|" bin/check`, "bin/check", "shell"},
		{`cp /bin/sh shell; chown 4242 shell; sed -i "1s|.*|#!/usr/bin/env $PWD/shell|" bin/check`, "bin/check", "shell"},
	} {
		dir := newScriptDir(t, c.prepare)
		expectOutcome(t, Command{Args: []string{dir + "/" + c.program}}, dir, c.culprit)
	}
}

func TestWriterInAnACLIsAnotherUser(t *testing.T) {
	need.Root(t)
	dir := newScriptDir(t, ":")
	// This is "setfacl -m u:4242:rwx": a version, and then the tag, the rights and the ID of each entry.
	const acl = "\x02\x00\x00\x00" + "\x01\x00\x07\x00\xff\xff\xff\xff" + "\x02\x00\x07\x00\x92\x10\x00\x00" +
		"\x04\x00\x05\x00\xff\xff\xff\xff" + "\x10\x00\x07\x00\xff\xff\xff\xff" + "\x20\x00\x05\x00\xff\xff\xff\xff"
	err := unix.Setxattr(dir+"/bin/check", "system.posix_acl_access", []byte(acl), 0)
	if err != nil && !errors.Is(err, unix.ENOTSUP) {
		t.Fatal(err)
	}
	// Without such lists in the file system, nobody else can write the script.
	culprit := ""
	if err == nil {
		culprit = "bin/check"
	}
	expectOutcome(t, Command{Args: []string{dir + "/bin/check"}}, dir, culprit)
}

func TestScriptBehindAShellOrAWrapperIsRefusedToo(t *testing.T) {
	need.Root(t)
	dir := newScriptDir(t, "chown 4242 bin/check; cp /bin/sh python3; chmod 755 python3")
	t.Setenv("PATH", os.Getenv("PATH")+":"+dir+"/bin")
	script := dir + "/bin/check"
	for _, args := range [][]string{
		{"check"},
		{"/bin/sh", script},
		{"sh", "-e", script, "-c", "x"},
		{dir + "/python3", "-W", "ignore", "-E", script},
		{"sh", "-c", script + " 'an argument' >/dev/null 2>&1"},
		{"sh", "-ec", "true && A=1 exec '" + script + "'"},
		{"sh", "-c", `if [ "$(check)" = ran ]; then :; fi`},
		{"sh", "-c", "cd " + dir + "/bin; ./check"},
		{"sh", "-c", ". " + script},
		{"sh", "-c", `exec "$@"`, "sh", script},
		{"sh", "-c", `trap "exit 1" USR1; eval "$(sed "s|a|a|" "$0")"`, script},
		{"timeout", "-s", "KILL", "5", "env", "A=1", "sh", script},
	} {
		expectOutcome(t, Command{Args: args}, dir, "bin/check")
	}
}

func TestScriptBehindAVariableOrAnOptionIsRefusedToo(t *testing.T) {
	need.Root(t)
	dir := newScriptDir(t, "chown 4242 bin/check; for p in perl awk su runuser flock run-parts; do cp /bin/true $p; done")
	for _, text := range []string{
		"PATH=DIR/bin:$PATH check",
		"export PATH=DIR/bin:$PATH; check",
		"env PATH=DIR/bin check",
		"env -C DIR/bin ./check",
		"D=DIR; ${D}/bin/check",
		`C="DIR/bin/check -x"; $C`,
		"command DIR/bin/check",
		"sh -e <DIR/bin/check",
		`for f in /bin/true DIR/bin/*; do "$f"; done`,
		"case a in a) DIR/bin/check;; esac",
		"DIR/flock DIR/lock -c 'true; DIR/bin/check'",
		"DIR/perl -I /usr DIR/bin/check",
		"DIR/run-parts DIR/bin",
		"DIR/awk -v a=1 -f DIR/bin/check",
		"DIR/su -c 'DIR/bin/check -x'",
		"DIR/su - root -c 'DIR/bin/check -x'",
		"DIR/runuser -u root -- DIR/bin/check",
	} {
		expectOutcome(t, Command{Args: []string{"sh", "-c", strings.ReplaceAll(text, "DIR", dir)}}, dir, "bin/check")
	}
}

func TestAnotherUsersFileMayBeDataOrRunWithoutRootsRights(t *testing.T) {
	need.Root(t)
	dir := newScriptDir(t, "chown 4242 bin bin/check; printf '#!/bin/sh\\necho ran\\n' >sudo; chmod 755 sudo; for p in runuser su perl awk; do cp sudo $p; done")
	script := dir + "/bin/check"
	t.Chdir(dir + "/bin")
	for _, c := range []Command{
		{Args: []string{script}, User: "nobody"},
		{Args: []string{"cat", script}},
		{Args: []string{"sh", "-c", "echo ran; test -x " + script + " && cat <" + script + " > " + dir + "/bin/log 2>&1 # " + script}},
		{Args: []string{"sh", "-c", `cat "$0"`, script}},
		{Args: []string{"sh", "-c", "echo ran; $NOTHING/bin/true"}},
		{Args: []string{dir + "/perl", "-lne", "exit !/ran/", script}},
		{Args: []string{"sh", "-c", "grep $(echo ran) " + script}},
		{Args: []string{"sh", "-c", "grep `echo ran` " + script}},
		{Args: []string{"bash", "-c", "grep -f <(echo ran) " + script}},
		{Args: []string{"sh", "-c", "command -v " + script + "; echo ran"}},
		{Args: []string{"sh", "-c", "for f in " + dir + "/bin/*; do cat $f; done"}},
		{Args: []string{"sh", "-c", "sh -c cat <" + script}},
		{Args: []string{"env", "-C", dir + "/bin", "echo", "ran"}},
		{Args: []string{dir + "/perl", "-ne", "print", script}},
		{Args: []string{dir + "/awk", "/ran/", script}},
		{Args: []string{dir + "/su", "-s", "/bin/sh", "-c", script, "nobody"}},
		{Args: []string{dir + "/su", "-", "nobody", "-c", script}},
		{Args: []string{dir + "/perl", "-m", "json.tool", script}},
		{Args: []string{"sh", dir + "/sudo", script}},
		{Args: []string{dir + "/sudo", "-u", "nobody", script}},
		{Args: []string{"sh", "-c", "exec " + dir + "/runuser -u nobody -- " + script}},
	} {
		expectOutcome(t, c, dir, "")
	}
	expectOutcome(t, Command{Args: []string{script}, User: "root:1"}, dir, "bin")
	expectOutcome(t, Command{Args: []string{dir + "/sudo", "-n", script}}, dir, "bin")
}

func TestOnlyAStaffGroupWithoutMembersIsTrusted(t *testing.T) {
	const root = "root:x:0:0::/root:/bin/sh\n"
	for _, c := range []struct {
		groups, users string
		want          bool
	}{
		{"root:x:0:\nstaff:x:50:\n", root, true},
		{"staff:x:50:ann\n", root, false},
		{"staff:x:50:\n", root + "ann:x:1000:50::/:/bin/sh\n", false},
		{"staff:x:51:\nmail:x:50:\n", root, false},
	} {
		if isEmptyStaffGroupIn(c.groups, c.users, 50) != c.want {
			t.Errorf("%+v", c)
		}
	}
}

func TestShellTextIsSplitIntoCommands(t *testing.T) {
	got := SplitShellText("#!/bin/sh\nif ! A='1 2' a \\\n \"b $(c d)\" 2>&1 >'/e f' | g#h; then i=`j`; fi # k\n")
	want := []SimpleCommand{
		{Words: []string{"a", "b $()"}, Assignments: []string{"A=1 2"}, Redirections: []string{"1", "/e f"}},
		{Words: []string{"c", "d"}},
		{Words: []string{"g#h"}},
		{Assignments: []string{"i=$()"}},
		{Words: []string{"j"}},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %q", got)
	}
}

func FuzzSplitShellText(f *testing.F) {
	f.Add("a \"$(b `c`)\" >d; e='f' # g")
	f.Fuzz(func(_ *testing.T, text string) { SplitShellText(text) })
}
