package sarulab

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"saru/internal/command/configdir"
	"saru/internal/command/push"
)

// SSHHosts is a lab whose directors have their own /etc, /run and /usr/local, and reach each other
// by a script in place of ssh.
type SSHHosts struct{ *Lab }

// loginScript takes a host and a command line, as ssh does. Its PATH is an ordinary user's.
const loginScript = `#!/bin/sh
root=$(dirname "$0")/$1
if [ ! -e "$root/net" ]; then
	echo "ssh: connect to host $1 port 22: No route to host" >&2
	exit 255
fi
exec nsenter --net="$root/net" unshare --mount sh -ec '
	for dir in etc run usr/local; do mount -n --bind "$0/$dir" /$dir; done
	cat /etc/motd
	PATH=/usr/local/bin:/usr/bin:/bin exec sh -c "$1"' "$root" "$2"
`

// NewSSHHosts returns three machines. The first two have imported the files of one cluster.
func NewSSHHosts(t *testing.T) (_ SSHHosts, d1, d2, d3 *Node) {
	t.Parallel()
	l := SSHHosts{New(t, 3, "")}
	exe := Program(t)
	l.Must(os.WriteFile(l.Login(), []byte(loginScript), 0o755))
	template := l.NewTemplate(lanFlags, l.Nodes[:2], "/etc/saru/cluster.key")
	for i, n := range l.Nodes {
		l.Write(n, "/etc/motd", "")
		l.Write(n, "/run/saru/.keep", "")
		l.Install(n, "saru", fmt.Sprintf(`%s=1 exec %s "$@"`, RunMainEnv, exe))
		l.Install(n, "../bin/systemctl", "exit 1")
		l.Must(os.Symlink(fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), int(n.NS)), l.Path(n, "net")))
		l.Must(os.Symlink(l.Path(n, "/run/saru/saru.sock"), filepath.Join(l.Dir, n.Name+".sock")))
		l.Must(os.Symlink(n.Addr, filepath.Join(l.Dir, n.Name)))
		if i < 2 {
			l.Write(n, "/etc/saru/saru.toml", template.Text("saru", `timing.lease = "1s"`))
			l.Write(n, "/etc/saru/cluster.key", template.Key)
			l.RecordImport(n)
		}
	}
	return l, l.Nodes[0], l.Nodes[1], l.Nodes[2]
}

// RecordImport makes a director's present files count as imported, and so as no edit of its own.
func (l SSHHosts) RecordImport(n *Node) { l.Must(push.RecordImport(l.Path(n, "/etc/saru"))) }

// ForgetPushes gives directors the state that 0.6.0 or another tool leaves before the first push.
func (l SSHHosts) ForgetPushes(directors ...*Node) {
	for _, n := range directors {
		l.Must(os.RemoveAll(l.Path(n, "/etc/saru/"+configdir.HistoryFile)))
	}
}

func (l SSHHosts) Login() string { return filepath.Join(l.Dir, "login") }

func (l SSHHosts) Path(n *Node, path string) string { return filepath.Join(l.Dir, n.Addr, path) }

func (l SSHHosts) Write(n *Node, path, text string) {
	l.Must(os.MkdirAll(filepath.Dir(l.Path(n, path)), 0o755))
	l.Must(os.WriteFile(l.Path(n, path), []byte(text), 0o600))
}

func (l SSHHosts) Read(n *Node, path string) string {
	text, _ := os.ReadFile(l.Path(n, path))
	return string(text)
}

// Install writes a script, whose path is relative to /usr/local/sbin.
func (l SSHHosts) Install(n *Node, program, script string) {
	l.Write(n, "/usr/local/sbin/"+program, "#!/bin/sh\n"+script+"\n")
	l.Must(os.Chmod(l.Path(n, "/usr/local/sbin/"+program), 0o755))
}

func (l SSHHosts) Edit(n *Node, old, text string) {
	l.Helper()
	config := l.Read(n, "/etc/saru/saru.toml")
	if !strings.Contains(config, old) {
		l.Fatalf("%s has no %q:\n%s", n.Name, old, config)
	}
	l.Write(n, "/etc/saru/saru.toml", strings.Replace(config, old, text, 1))
}

// RootPath begins a command line that needs root's PATH.
const RootPath = "PATH=/usr/local/sbin:/usr/sbin:/sbin:$PATH; "

func (l SSHHosts) StartDaemons(nodes ...*Node) {
	for _, n := range nodes {
		n.StartWith(nil, l.Login(), n.Addr, RootPath+"exec saru --log_facility -")
	}
}

// Expect runs a command line on a director, where $ssh is the script. It requires the exit status
// and the patterns.
func (l SSHHosts) Expect(n *Node, command string, status int, patterns ...string) {
	l.Helper()
	cmd := exec.Command(l.Login(), n.Addr, RootPath+"ssh="+l.Login()+"; "+command)
	out, _ := cmd.CombinedOutput()
	l.Logf("%s# %s\n%s", n.Name, command, out)
	if got := cmd.ProcessState.ExitCode(); got != status {
		l.Fatalf("status %d, want %d", got, status)
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile("(?m)" + pattern).Match(WrappedLinePattern.ReplaceAll(out, []byte(" "))) {
			l.Fatalf("the output lacks %q", pattern)
		}
	}
}

// ExpectNoChange is Expect for a command that must leave all directors' files alone.
func (l SSHHosts) ExpectNoChange(n *Node, command string, status int, patterns ...string) {
	l.Helper()
	readAll := func() map[string]string {
		all := map[string]string{}
		paths, _ := filepath.Glob(filepath.Join(l.Dir, "10.*/etc/saru/*"))
		for _, path := range paths {
			// A successful push is recorded, even if all directors had its files.
			if filepath.Base(path) == ".pushes" && status == 0 && !strings.Contains(command, "--dry_run") {
				continue
			}
			text, _ := os.ReadFile(path)
			all[path] = string(text)
		}
		return all
	}
	before := readAll()
	l.Expect(n, command, status, patterns...)
	if after := readAll(); !maps.Equal(before, after) {
		l.Fatalf("%q became %q", before, after)
	}
}

// PushLine runs a push through the stand-in for ssh.
const PushLine = "saru push --ssh $ssh"

// AwaitHealthy waits until so many directors serve, and 'saru health' finds nothing wrong.
func (l SSHHosts) AwaitHealthy(n *Node, directors int) {
	n.Helper()
	n.Await(IsHealthy, DirectorsServe(directors, directors))
	l.Eventually("saru health", func() string {
		out, err := exec.Command(l.Login(), n.Addr, RootPath+"saru health").CombinedOutput()
		if err != nil {
			return fmt.Sprintf("%v: %s", err, out)
		}
		return ""
	})
}

// KillByPIDFile ends the daemon that a stand-in for systemctl has started, if there is one.
func KillByPIDFile(path string) {
	text, _ := os.ReadFile(path)
	if pid, err := strconv.Atoi(strings.TrimSpace(string(text))); err == nil {
		// The daemon may have ended already.
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
}

const (
	FloodInit      = "saru init --address 10.9.0.100 --mode flood --peers 10.9.0.3"
	ImportOnSecond = `saru init --export | $ssh 10.9.0.3 "PATH=/usr/local/sbin:$PATH saru init --import"`
	ConfigFile     = "/etc/saru/saru.toml"
)

// NewBlankPair returns two machines without files.
func NewBlankPair(t *testing.T) (l SSHHosts, d1, d2 *Node) {
	l, d1, d2, _ = NewSSHHosts(t)
	for _, n := range []*Node{d1, d2} {
		l.Must(os.RemoveAll(l.Path(n, "/etc/saru")))
	}
	return l, d1, d2
}

func (l SSHHosts) RenameLAN(n *Node) {
	l.Expect(n, "ip link set eth0 down && ip link set eth0 name ens3 up", 0)
}

func (l SSHHosts) RequireInConfig(n *Node, texts ...string) {
	l.Helper()
	for _, text := range texts {
		if got := l.Read(n, ConfigFile); !strings.Contains(got, text) {
			l.Fatalf("the file of %s lacks %s:\n%s", n.Name, text, got)
		}
	}
}
