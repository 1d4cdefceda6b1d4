package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"saru/test/need"
)

// runAsInstalled runs a script on a director that has its own /etc and /run, a saru in its path,
// and a systemctl that starts that saru for saru.target.
func (n *node) runAsInstalled(script string) string {
	n.Helper()
	exe, err := os.Executable()
	n.must(err)
	root := filepath.Join(n.dir, n.name)
	if os.Mkdir(root, 0o755) == nil {
		n.must(n.sh("cd " + root + "; mkdir etc work run bin; ln -s " + exe + " bin/saru"))
		n.must(os.WriteFile(root+"/bin/systemctl", []byte(`#!/bin/sh -e
test "$*" = "enable --now saru.target"
saru run --log_facility - >>`+n.conf+`.log 2>&1 </dev/null &
echo $! >/run/pid
`), 0o755))
		n.Cleanup(func() { killByPIDFile(root + "/run/pid") })
	}
	// A copy of the few files that saru reads stands in for /etc.
	cmd := exec.Command("unshare", "--mount", "sh", "-ec", "cp /etc/passwd /etc/group etc; mount --bind etc /etc; mount --bind run /run\n"+script)
	cmd.Dir, cmd.Env = root, append(os.Environ(), runMainEnv+"=1", "PATH="+root+"/bin:"+os.Getenv("PATH"))
	var out []byte
	if err := inNamespace(n.ns, func() (err error) { out, err = cmd.CombinedOutput(); return err }); err != nil {
		n.Fatalf("%s: %v:\n%s", script, err, out)
	}
	return wrappedLinePattern.ReplaceAllString(string(out), " ")
}

// killByPIDFile ends the daemon that a stand-in for systemctl has started, if there is one.
func killByPIDFile(path string) {
	text, _ := os.ReadFile(path)
	if pid, err := strconv.Atoi(strings.TrimSpace(string(text))); err == nil {
		// The daemon may have ended already.
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
}

// The switch does not flood, which init's mode must not need.
func TestInitStartsDirectorsAndTestsARequest(t *testing.T) {
	need.Quick(t)
	t.Parallel()
	l := newLab(t, 2, "")
	l.script(l.switchNS, "bridge link set dev d1 flood off; bridge link set dev d2 flood off")
	l.startNameServers("tcp", ":80")
	d1, d2 := l.nodes[0], l.nodes[1]
	check := func(out, pattern string) {
		t.Helper()
		if !regexp.MustCompile("(?s)" + pattern).MatchString(out) {
			t.Fatalf("want %q in:\n%s", pattern, out)
		}
	}
	const command = "saru init --address 10.9.0.100:80 --peers 10.9.0.3"
	check(d1.runAsInstalled(command), `enable --now saru.target.*saru push --start.*saru health\n  curl -I 'http://10.9.0.100:80/'\n$`)
	check(d1.runAsInstalled(command+" --start; saru init --export | cat >../export"), `started +saru\n.*No request has gone through it yet.*saru push --start`)
	check(d2.runAsInstalled("saru init --import --start <../export"), `test +passed: connections to the virtual address are answered through \S+, \S+\n`)
}
