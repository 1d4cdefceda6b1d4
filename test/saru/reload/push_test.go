package main

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"saru/internal/saru/api"
	"saru/internal/seal"
	"saru/test/need"
	"saru/test/released"
)

// A pushLab is a lab whose directors have their own /etc, /run and /usr/local, and reach each other
// by a script in place of ssh.
type pushLab struct{ *lab }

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

// newPushLab returns three machines. The first two have the files of one cluster.
func newPushLab(t *testing.T) (_ pushLab, d1, d2, d3 *node) {
	t.Parallel()
	l := pushLab{newLab(t, 3, "")}
	exe, err := os.Executable()
	l.must(err)
	l.must(os.WriteFile(l.login(), []byte(loginScript), 0o755))
	template := l.newTemplate(lanFlags, l.nodes[:2], "/etc/saru/cluster.key")
	for i, n := range l.nodes {
		l.write(n, "/etc/motd", "")
		l.write(n, "/run/saru/.keep", "")
		l.install(n, "saru", fmt.Sprintf(`%s=1 exec %s "$@"`, runMainEnv, exe))
		l.install(n, "../bin/systemctl", "exit 1")
		l.must(os.Symlink(fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), int(n.ns)), l.path(n, "net")))
		l.must(os.Symlink(l.path(n, "/run/saru/saru.sock"), filepath.Join(l.dir, n.name+".sock")))
		l.must(os.Symlink(n.addr, filepath.Join(l.dir, n.name)))
		if i < 2 {
			l.write(n, "/etc/saru/saru.toml", template.Text("saru", `timing.lease = "1s"`))
			l.write(n, "/etc/saru/cluster.key", template.Key)
		}
	}
	return l, l.nodes[0], l.nodes[1], l.nodes[2]
}

func (l pushLab) login() string { return filepath.Join(l.dir, "login") }

func (l pushLab) path(n *node, path string) string { return filepath.Join(l.dir, n.addr, path) }

func (l pushLab) write(n *node, path, text string) {
	l.must(os.MkdirAll(filepath.Dir(l.path(n, path)), 0o755))
	l.must(os.WriteFile(l.path(n, path), []byte(text), 0o600))
}

func (l pushLab) read(n *node, path string) string {
	text, _ := os.ReadFile(l.path(n, path))
	return string(text)
}

// install writes a script, whose path is relative to /usr/local/sbin.
func (l pushLab) install(n *node, program, script string) {
	l.write(n, "/usr/local/sbin/"+program, "#!/bin/sh\n"+script+"\n")
	l.must(os.Chmod(l.path(n, "/usr/local/sbin/"+program), 0o755))
}

func (l pushLab) edit(n *node, old, text string) {
	l.Helper()
	config := l.read(n, "/etc/saru/saru.toml")
	if !strings.Contains(config, old) {
		l.Fatalf("%s has no %q:\n%s", n.name, old, config)
	}
	l.write(n, "/etc/saru/saru.toml", strings.Replace(config, old, text, 1))
}

const rootPath = "PATH=/usr/local/sbin:/usr/sbin:/sbin:$PATH; "

func (l pushLab) startDaemons(nodes ...*node) {
	for _, n := range nodes {
		n.startWith(nil, l.login(), n.addr, rootPath+"exec saru --log_facility -")
	}
}

// expect runs a command line on a director, where $ssh is the script. It requires the exit status
// and the patterns.
func (l pushLab) expect(n *node, command string, status int, patterns ...string) {
	l.Helper()
	cmd := exec.Command(l.login(), n.addr, rootPath+"ssh="+l.login()+"; "+command)
	out, _ := cmd.CombinedOutput()
	l.Logf("%s# %s\n%s", n.name, command, out)
	if got := cmd.ProcessState.ExitCode(); got != status {
		l.Fatalf("status %d, want %d", got, status)
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile("(?m)" + pattern).Match(wrappedLinePattern.ReplaceAll(out, []byte(" "))) {
			l.Fatalf("the output lacks %q", pattern)
		}
	}
}

// expectNoChange is expect for a command that must leave all directors' files alone.
func (l pushLab) expectNoChange(n *node, command string, status int, patterns ...string) {
	l.Helper()
	readAll := func() map[string]string {
		all := map[string]string{}
		paths, _ := filepath.Glob(filepath.Join(l.dir, "10.*/etc/saru/*"))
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
	l.expect(n, command, status, patterns...)
	if after := readAll(); !maps.Equal(before, after) {
		l.Fatalf("%q became %q", before, after)
	}
}

const pushLine = "saru push --ssh $ssh"

func TestPushReloadsAllDirectorsAndAddsOne(t *testing.T) {
	need.Long(t)
	l, d1, d2, d3 := newPushLab(t)
	l.edit(d2, "[share]", "weight = 100\n[share]")
	for _, n := range []*node{d1, d2} {
		l.edit(n, "[timing]", "probe_ports = [80]\n[timing]")
	}
	l.startNameServers("tcp", ":80")
	l.startDaemons(d1, d2)
	l.awaitHealthy(d1, 2)
	l.write(d2, "/etc/motd", "Welcome {\n")

	l.edit(d1, `"10.9.0.100"`, `"10.9.0.100", "10.9.0.101"`)
	l.edit(d1, `delay = "0s"`, `delay = "1s"`)
	l.expectNoChange(d1, pushLine+" --dry_run", 0, `^10.9.0.3  would write saru.toml; keeps its own cluster.weight; would reload$`)
	before := l.read(d2, "/etc/saru/saru.toml")
	l.expect(d1, pushLine, 0, `\A10.9.0.2  this director; .*share.addresses.*\n10.9.0.3  wrote saru.toml; .*share.addresses.*\n\z`, `^10.9.0.3 .*(?i:restart).*timing.delay`)
	if l.read(d2, "/etc/saru/saru.toml.old") != before || !strings.Contains(l.read(d2, "/etc/saru/saru.toml"), "weight = 100") {
		t.Errorf("d2 has lost its old file or its weight")
	}
	for _, n := range []*node{d1, d2} {
		l.expect(n, "saru status", 0, "10.9.0.101")
	}

	l.edit(d1, `delay = "1s"`, `delay = "0s"`)
	l.edit(d1, `"10.9.0.3"`, `"10.9.0.3", "10.9.0.4"`)
	// The start records whether the others expect the new director by then. The daemon comes late,
	// and the test of a request must wait for it.
	l.install(d3, "../bin/systemctl", fmt.Sprintf(`echo "$@" >/run/started; cat %s.log %s.log >>/run/started
		(sleep 1; exec saru --log_facility -) >>%s.log 2>&1 </dev/null & echo $! >/run/pid`, d1.conf, d2.conf, d3.conf))
	l.Cleanup(func() { killByPIDFile(l.path(d3, "/run/pid")) })
	l.expect(d1, pushLine+" --start d1 d2 d3 10.9.0.4", 0, `\A10.9.0.2 .*\nd2  .*cluster.join.*\nd3  +wrote cluster.key, saru.toml; started saru\n\ntest .*\ntest +passed: .* through \S+, \S+, \S+\n\z`)
	if got := l.read(d3, "/run/started"); !strings.HasPrefix(got, "enable --now saru.target\n") || strings.Count(got, "cluster.join is") != 2 {
		t.Errorf("the start of d3:\n%s", got)
	}
	l.awaitHealthy(d1, 3)

	l.stopCleanly(d2)
	l.edit(d3, `"10.9.0.3", `, "")
	l.expect(d3, pushLine, 0, `\A10.9.0.4 .*\n10.9.0.2 .*\n\z`)
	l.awaitHealthy(d1, 2)
}

// awaitHealthy waits until so many directors serve, and 'saru health' finds nothing wrong.
func (l pushLab) awaitHealthy(n *node, directors int) {
	n.Helper()
	n.await(isHealthy, directorsServe(directors, directors))
	l.eventually("saru health", func() string {
		out, err := exec.Command(l.login(), n.addr, rootPath+"saru health").CombinedOutput()
		if err != nil {
			return fmt.Sprintf("%v: %s", err, out)
		}
		return ""
	})
}

func TestPushStopsBeforeAnyChange(t *testing.T) {
	l, d1, d2, d3 := newPushLab(t)
	l.edit(d1, `"10.9.0.3"`, `"10.9.0.3", "10.9.0.4"`)
	refuse := func(status int, patterns ...string) {
		t.Helper()
		l.expectNoChange(d1, pushLine, status, patterns...)
	}
	// withFile runs f while a director has a file with this text.
	withFile := func(n *node, path, text string, f func()) {
		old, err := os.ReadFile(l.path(n, path))
		l.write(n, path, text)
		if f(); err == nil {
			l.write(n, path, string(old))
		} else {
			l.must(os.Remove(l.path(n, path)))
		}
	}
	config, key := l.read(d1, "/etc/saru/saru.toml"), l.read(d1, "/etc/saru/cluster.key")
	withConfig := func(text string, f func()) { withFile(d1, "/etc/saru/saru.toml", text, f) }

	withConfig(config+"leese = 1\n", func() { refuse(2, `/etc/saru/saru.toml:\d+: unknown key`) })
	withConfig(strings.Replace(config, `"10.9.0.4"`, `"10.9.0.4", "10.9.0.9"`, 1), func() {
		refuse(1, `^10.9.0.3  ready$`, `^10.9.0.9  FAILED: not reached: .*No route`, `without 10.9.0.9 by: saru push --ssh \S+ 10.9.0.3 10.9.0.4$`)
	})
	withConfig(strings.NewReplacer(`"auto"`, `"10.9.0.2"`, `["10.9.0.2", `, "[").Replace(config), func() { refuse(2, "cluster.join .* lacks this director") })
	withFile(d1, "/etc/saru/syncd.toml", "sync.peers = ['10.9.0.3']", func() { refuse(2, "sync.peers .* lacks this director") })
	withFile(d2, "/etc/saru/cluster.key", seal.NewKey(), func() {
		refuse(1, `^10.9.0.3  FAILED: it has another key.*copy the file /etc/saru/cluster.key from this director`)
	})
	withFile(d2, "/etc/saru/cluster.key", key+seal.NewKey(), func() {
		l.expectNoChange(d1, pushLine+" --dry_run", 0, `^10.9.0.3  would write saru.toml;.*another round`)
	})
	withFile(d1, "/etc/key", key, func() {
		withConfig(strings.Replace(config, "saru/cluster.key", "key", 1), func() {
			refuse(1, `^10.9.0.3  FAILED: it lacks /etc/key`)
			withFile(d3, "/etc/key", seal.NewKey(), func() { refuse(1, `^10.9.0.4  FAILED: .*has other keys`) })
		})
	})

	l.install(d1, "hook", "")
	withConfig(config+"[notify]\nrun = '/usr/local/sbin/hook'\n", func() { refuse(1, `^10.9.0.3  FAILED: it lacks /usr/local/sbin/hook`) })
	const checkd = "[check.c]\nhttps = {user = 'u', password_file = '/etc/secret', tls = {verify = true, ca_file = '/etc/ca'}}\n" +
		"[[service]]\nlisten = '10.9.0.100:443'\ncheck = 'c'\nservers = ['10.9.0.21']\n"
	withFile(d1, "/etc/saru/checkd.toml", checkd, func() {
		withFile(d1, "/etc/secret", "s", func() {
			refuse(1, `^10.9.0.2  ready; /etc/ca, which .* is missing`, `^10.9.0.3  FAILED: it lacks /etc/secret,`)
		})
	})
	const ldirectord = "virtual=10.9.0.100:80\n\treal=10.9.0.21:80 gate\n"
	withFile(d1, "/etc/saru/checkd.toml", "ldirectord = '/etc/l.cf'", func() {
		withFile(d1, "/etc/l.cf", ldirectord, func() {
			withFile(d2, "/etc/l.cf", strings.Replace(ldirectord, "21", "22", 1), func() {
				refuse(1, `^10.9.0.3  FAILED: its /etc/l.cf differs`, `^10.9.0.4  FAILED: .*/etc/l.cf: no such file`)
			})
		})
	})

	l.expectNoChange(d1, pushLine+" -- -v", 2, "is not a host")
	l.expectNoChange(d1, "saru push --ssh true", 1, `^10.9.0.3  FAILED: saru gave no answer`)
	l.expectNoChange(d1, "echo '{\"step\":\"write\",\"files\":{\"../x\":\"\"}}' | saru push --receive", 2, "not a whole request")
	l.install(d1, "edit", `echo '# later' >>/etc/saru/saru.toml; exec `+l.login()+` "$@"`)
	withConfig(config, func() {
		l.expect(d1, "saru push --ssh edit; tail -1 /etc/saru/saru.toml", 0, `^10.9.0.2  FAILED: its files were edited`, `^10.9.0.3  keeps its old files`, "^# later")
	})

	l.run(d3.ns, "ip address flush dev eth0")
	l.run(d3.ns, "ip link add ens4 up type veth peer name other")
	l.run(d3.ns, "ip address add 10.9.0.4/24 dev ens4")
	refuse(1, `^10.9.0.4  FAILED: .* of ens4.*write "auto"`)
	l.run(d3.ns, "ip link set eth0 down")
	l.run(d3.ns, "ip link set eth0 name ens3")
	refuse(1, `^10.9.0.4  FAILED: .*eth0`)
	l.expect(d1, pushLine+" 10.9.0.3", 0, `^10.9.0.3  wrote saru.toml; not running: saru`, `^left out: 10.9.0.4`)
}

func TestPushFromDirectorThatMissedOneIsRefused(t *testing.T) {
	l, d1, d2, d3 := newPushLab(t)
	l.edit(d1, `"10.9.0.3"`, `"10.9.0.3", "10.9.0.4"`)
	l.expect(d1, pushLine, 0)
	l.edit(d1, `"10.9.0.100"`, `"10.9.0.100", "10.9.0.101"`)
	l.expect(d1, pushLine+" 10.9.0.3", 0, "^left out: 10.9.0.4")

	// Its file is now the one that was edited last, and still lacks the address.
	l.edit(d3, `delay = "0s"`, `delay = "1s"`)
	l.expectNoChange(d3, pushLine, 1, `^10.9.0.2  FAILED: .*push from 10.9.0.2 .* has missed`, `^10.9.0.3  FAILED`, "nothing was changed; .*--force")
	l.expectNoChange(d2, pushLine, 1, `^10.9.0.4  FAILED: .*edit of its own`, `^- saru.toml: timing.delay = "1s"`)
	l.edit(d3, `delay = "1s"`, `delay = "0s"`)
	l.expect(d2, pushLine, 0, `^10.9.0.4  wrote saru.toml`)
	l.edit(d3, `delay = "0s"`, `delay = "1s"`)
	l.expect(d3, pushLine, 0, `^10.9.0.2  wrote saru.toml`)

	l.edit(d1, `delay = "1s"`, `delay = "2s"`)
	l.expect(d1, pushLine+" 10.9.0.2", 0, "^left out")
	l.expect(d2, pushLine, 1, `^10.9.0.2  FAILED: .* has missed`, `^10.9.0.4  ready`)
	l.expect(d2, pushLine+" --force", 0, `^10.9.0.2  wrote saru.toml`)
	l.edit(d2, `delay = "1s"`, `delay = "3s"`)
	l.expect(d2, pushLine, 0, `^10.9.0.2  wrote saru.toml`)
}

func TestPushDoesNotOverwriteOneThatOvertakesIt(t *testing.T) {
	l, d1, d2, _ := newPushLab(t)
	l.edit(d1, "[share]", "# first\n[share]")
	l.edit(d2, "[share]", "# second\n[share]")
	// d2 begins a push of its own between the validation and the write.
	l.install(d1, "overtake", fmt.Sprintf(`[ ! -e /run/validated ] || %[1]s 10.9.0.3 '/usr/local/sbin/saru push 10.9.0.3' </dev/null >&2
touch /run/validated; exec %[1]s "$@"`, l.login()))
	l.expect(d1, "saru push --ssh overtake", 1, `^10.9.0.3  FAILED: .* has missed`)
	if !strings.Contains(l.read(d2, "/etc/saru/saru.toml"), "# second") {
		t.Error("d2 has lost its edit")
	}
}

func TestPushNamesDirectorOfOlderRelease(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := newPushLab(t)
	l.install(d2, "saru", `exec `+released.Binaries(t, released.V020).Saru+` "$@"`)
	l.edit(d1, "[share]", "# edited\n[share]")
	l.expectNoChange(d1, pushLine, 1, `^10.9.0.3  FAILED: its saru is 0.2.0 or older`, `by: saru push --ssh \S+ 10.9.0.2$`)
	l.expectNoChange(d1, pushLine+" 10.9.0.2", 0, `^left out: 10.9.0.3`)

	l.startDaemons(d2)
	d2.await(hasState("ready"))
	l.install(d2, "saru.new", strings.TrimPrefix(l.read(d1, "/usr/local/sbin/saru"), "#!/bin/sh\n"))
	l.must(os.Rename(l.path(d2, "/usr/local/sbin/saru.new"), l.path(d2, "/usr/local/sbin/saru")))
	l.expectNoChange(d1, pushLine, 1, `^10.9.0.3  FAILED: its running saru is 0.2.0 or older`)
}

func TestPushLeavesWitnessAloneAndExplainsRefusedReload(t *testing.T) {
	need.Long(t)
	l, d1, d2, w := newPushLab(t)
	l.write(w, "/etc/saru/cluster.key", l.read(d1, "/etc/saru/cluster.key"))
	clusterSection, _, _ := strings.Cut(l.read(d1, "/etc/saru/saru.toml"), "[share]")
	l.write(w, "/etc/saru/saru.toml", clusterSection+"role = 'witness'\n")
	for _, n := range l.nodes {
		l.edit(n, `"10.9.0.3"]`, fmt.Sprintf("\"10.9.0.3\", \"10.9.0.4\"]\nnode = %q\nquorum = 'majority'\nvoters = ['d1', 'd2', 'd3']", n.name))
	}
	l.startDaemons(d1, d2)
	d1.await(func(st *api.Status) bool { return st.ClusterVerdict().ServingDirectors == 2 })
	d2.await(func(st *api.Status) bool { return st.ClusterVerdict().ServingDirectors == 2 })
	witnessFile := l.read(w, "/etc/saru/saru.toml")
	l.expectNoChange(d1, pushLine, 0, `^10.9.0.3  has the files already; keeps its own cluster.node`, `^10.9.0.4  a witness, which keeps its own file$`)
	l.expectNoChange(w, pushLine, 2, "push from a director")

	l.edit(d1, "'d3'", "'d3', 'd4', 'd5'")
	l.expect(d1, pushLine, 1, `FAILED: .*more than one voter.*has its old files again`, "the change was undone")
	l.expect(d1, "mv /etc/saru/saru.toml.rejected /etc/saru/saru.toml", 0)
	l.expect(d1, pushLine+" --no_undo", 1, `^10.9.0.3  FAILED: .*more than one voter.*wrote saru.toml`, `^10.9.0.4  a witness.*its cluster.voters differs`,
		"in place, but not in force on 10.9.0.2, 10.9.0.3")
	l.edit(d1, ", 'd4', 'd5'", "")
	l.expect(d1, pushLine, 0)
	if l.read(w, "/etc/saru/saru.toml") != witnessFile {
		t.Error("the witness's file has changed")
	}
}

func TestDirectorThatCannotStartLeavesTheOthersUnchanged(t *testing.T) {
	l, d1, d2, d3 := newPushLab(t)
	l.startDaemons(d1, d2)
	l.awaitHealthy(d1, 2)
	l.edit(d1, `"10.9.0.3"`, `"10.9.0.3", "10.9.0.4"`)
	l.run(d3.ns, "ip address add 10.9.0.100/32 dev eth0")
	before := l.read(d2, "/etc/saru/saru.toml")
	l.expect(d1, pushLine+" --start", 1, `^10.9.0.3  keeps its old files$`, `^10.9.0.4  FAILED: it cannot start: .*10.9.0.100`, "no daemon was reloaded")
	if l.read(d2, "/etc/saru/saru.toml") != before {
		t.Error("d2 has a new file")
	}
	l.expect(d1, "saru status", 0, "2 of 2 directors serve")
}

func TestForcedImportUpdatesRunningDirector(t *testing.T) {
	l, d1, d2, _ := newPushLab(t)
	l.startDaemons(d2)
	d2.await(hasAddresses("10.9.0.100"))
	const copyFiles = `saru init --export | $ssh 10.9.0.3 '/usr/local/sbin/saru init --import`
	l.edit(d1, `"10.9.0.100"`, `"10.9.0.100", "10.9.0.101"`)
	l.edit(d1, "[timing]", "[notify]\nrun = '/usr/local/sbin/hook'\n[timing]")
	l.write(d2, "/etc/saru/syncd.toml", "# no longer wanted")
	l.expectNoChange(d1, copyFiles+"'", 2, "has another saru.toml.*--force")
	l.expectNoChange(d1, copyFiles+" --force --dry_run'", 0, "would replace +/etc/saru/saru.toml", "would remove +/etc/saru/syncd.toml")
	l.expect(d1, copyFiles+" --force'", 0, "removed +/etc/saru/syncd.toml", `TO DO: /usr/local/sbin/hook, .* is\s+missing`, "^saru .*share.addresses")
	l.expect(d2, "saru status; stat -c '%a %n' /etc/saru/*", 0, "10.9.0.101", "^600 /etc/saru/syncd.toml.old")

	key := l.read(d1, "/etc/saru/cluster.key")
	l.write(d1, "/etc/saru/cluster.key", seal.NewKey())
	l.expectNoChange(d1, copyFiles+" --force'", 2, "runs with another key")
	l.write(d1, "/etc/saru/cluster.key", key)

	l.edit(d1, "[share]", "[share]\nid = 2")
	l.expect(d1, copyFiles+" --force'", 1, "share 1 is not in the configuration", "the new files stay in place")

	l.expect(d2, "saru init --force --target local --peers 10.9.0.2 --address 10.9.0.102:80", 0, "saved +/etc/saru/saru.toml.old", "until 'saru push'")
	if l.read(d2, "/etc/saru/cluster.key") != key {
		t.Error("the key has changed")
	}
}
