package install

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// runAsInstalled runs a script on a director that has its own /etc and /run, a saru in its path,
// and a systemctl that starts that saru for saru.target.
func runAsInstalled(n *sarulab.Node, script string) string {
	n.Helper()
	exe := sarulab.Program(n.T)
	root := filepath.Join(n.Dir, n.Name)
	if os.Mkdir(root, 0o755) == nil {
		n.Must(n.Sh("cd " + root + "; mkdir etc work run bin; ln -s " + exe + " bin/saru"))
		n.Must(os.WriteFile(root+"/bin/systemctl", []byte(`#!/bin/sh -e
test "$*" = "enable --now saru.target"
saru run --log_facility - >>`+n.Conf+`.log 2>&1 </dev/null &
echo $! >/run/pid
`), 0o755))
		n.Cleanup(func() { sarulab.KillByPIDFile(root + "/run/pid") })
	}
	// A copy of the few files that saru reads stands in for /etc.
	cmd := exec.Command("unshare", "--mount", "sh", "-ec", "cp /etc/passwd /etc/group etc; mount --bind etc /etc; mount --bind run /run\n"+script)
	cmd.Dir, cmd.Env = root, append(os.Environ(), sarulab.RunMainEnv+"=1", "PATH="+root+"/bin:"+os.Getenv("PATH"))
	var out []byte
	if err := sarulab.InNamespace(n.NS, func() (err error) { out, err = cmd.CombinedOutput(); return err }); err != nil {
		n.Fatalf("%s: %v:\n%s", script, err, out)
	}
	return sarulab.WrappedLinePattern.ReplaceAllString(string(out), " ")
}

// The switch does not flood, which mode forward must not need.
func TestInitStartsDirectorsAndTestsARequest(t *testing.T) {
	need.Quick(t)
	t.Parallel()
	l := sarulab.New(t, 2, "")
	l.Script(l.SwitchNS, "bridge link set dev d1 flood off; bridge link set dev d2 flood off")
	l.StartNameServers("tcp", ":80")
	d1, d2 := l.Nodes[0], l.Nodes[1]
	check := func(out, pattern string) {
		t.Helper()
		if !regexp.MustCompile("(?s)" + pattern).MatchString(out) {
			t.Fatalf("want %q in:\n%s", pattern, out)
		}
	}
	const command = "saru init --address 10.9.0.100:80 --peers 10.9.0.3 --mode forward --sticky=false"
	check(runAsInstalled(d1, command), `enable --now saru.target.*saru push --start.*saru health\n  curl -I 'http://10.9.0.100:80/'\n$`)
	check(runAsInstalled(d1, command+" --start; saru init --export | cat >../export"), `started +saru\n.*No request has gone through it yet.*saru push --start`)
	check(runAsInstalled(d2, "saru init --import --start <../export"), `test +passed: connections to the virtual IP are answered through \S+, \S+\n`)
}

func TestConversionWithATaskStartsNothing(t *testing.T) {
	t.Parallel()
	l := sarulab.New(t, 1, "")
	d1 := l.Nodes[0]
	const convert = `printf 'global_defs {\n%s\n}\nvrrp_instance A {\ninterface eth0\nvirtual_ipaddress {\n10.9.0.100\n}\n}\n' "$keyword" >k.conf
saru init --from k.conf --peers 10.9.0.2 --start --force 2>&1 || echo failed
test -e /run/pid || echo stopped`
	for _, c := range []struct{ keyword, want string }{
		{"startup_script /etc/firewall", `TO DO: .*startup_script.*nothing was started: .*\nfailed\nstopped\n$`},
		{"", `started +saru\n`},
	} {
		if out := runAsInstalled(d1, "keyword='"+c.keyword+"'\n"+convert); !regexp.MustCompile("(?s)" + c.want).MatchString(out) {
			t.Fatalf("want %q in:\n%s", c.want, out)
		}
	}
}
