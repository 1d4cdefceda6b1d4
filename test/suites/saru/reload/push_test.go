package reload

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"saru/internal/saru/api"
	"saru/internal/seal"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

func TestPushReloadsAllDirectorsAndAddsOne(t *testing.T) {
	need.Long(t)
	l, d1, d2, d3 := sarulab.NewSSHHosts(t)
	l.Edit(d2, "[share]", "weight = 100\n[share]")
	for _, n := range []*sarulab.Node{d1, d2} {
		l.Edit(n, "[timing]", "probe_ports = [80]\n[timing]")
	}
	l.StartNameServers("tcp", ":80")
	l.StartDaemons(d1, d2)
	l.AwaitHealthy(d1, 2)
	l.Write(d2, "/etc/motd", "Welcome {\n")

	l.Edit(d1, `"10.9.0.100"`, `"10.9.0.100", "10.9.0.101"`)
	l.Edit(d1, `delay = "0s"`, `delay = "1s"`)
	l.ExpectNoChange(d1, sarulab.PushLine+" --dry_run", 0, `^10.9.0.3  would write saru.toml; keeps its own cluster.weight; would reload$`)
	before := l.Read(d2, "/etc/saru/saru.toml")
	l.Expect(d1, sarulab.PushLine, 0, `\A10.9.0.2  this director; .*share.addresses.*\n10.9.0.3  wrote saru.toml; .*share.addresses.*\n\z`, `^10.9.0.3 .*(?i:restart).*timing.delay`)
	l.Expect(d1, "cd /etc/saru && stat -c %a saru.toml.old && ! grep -F 10.9.0.101 saru.toml.old", 0, "^600")
	if l.Read(d2, "/etc/saru/saru.toml.old") != before || !strings.Contains(l.Read(d2, "/etc/saru/saru.toml"), "weight = 100") {
		t.Errorf("d2 has lost its old file or its weight")
	}
	for _, n := range []*sarulab.Node{d1, d2} {
		l.Expect(n, "saru status", 0, "10.9.0.101")
	}

	l.Edit(d1, `delay = "1s"`, `delay = "0s"`)
	l.Edit(d1, `"10.9.0.3"`, `"10.9.0.3", "10.9.0.4"`)
	// The start records whether the others expect the new director by then. The daemon comes late,
	// and the test of a request must wait for it.
	l.Install(d3, "../bin/systemctl", fmt.Sprintf(`echo "$@" >/run/started; cat %s.log %s.log >>/run/started
		(sleep 1; exec saru --log_facility -) >>%s.log 2>&1 </dev/null & echo $! >/run/pid`, d1.Conf, d2.Conf, d3.Conf))
	l.Cleanup(func() { sarulab.KillByPIDFile(l.Path(d3, "/run/pid")) })
	l.Expect(d1, sarulab.PushLine+" --start d1 d2 d3 10.9.0.4", 0, `\A10.9.0.2 .*\nd2  .*cluster.join.*\nd3  +wrote cluster.key, saru.toml; started saru\n\ntest .*\ntest +passed: .* through \S+, \S+, \S+\n\z`)
	if got := l.Read(d3, "/run/started"); !strings.HasPrefix(got, "enable --now saru.target\n") || strings.Count(got, "cluster.join is") != 2 {
		t.Errorf("the start of d3:\n%s", got)
	}
	l.AwaitHealthy(d1, 3)

	l.StopCleanly(d2)
	l.Edit(d3, `"10.9.0.3", `, "")
	l.Expect(d3, sarulab.PushLine, 0, `\A10.9.0.4 .*\n10.9.0.2 .*\n\z`)
	l.AwaitHealthy(d1, 2)
}

func TestPushStopsBeforeAnyChange(t *testing.T) {
	l, d1, d2, d3 := sarulab.NewSSHHosts(t)
	l.Edit(d1, `"10.9.0.3"`, `"10.9.0.3", "10.9.0.4"`)
	refuse := func(status int, patterns ...string) {
		t.Helper()
		l.ExpectNoChange(d1, sarulab.PushLine, status, patterns...)
	}
	// withFile runs f while a director has a file with this text.
	withFile := func(n *sarulab.Node, path, text string, f func()) {
		old, err := os.ReadFile(l.Path(n, path))
		l.Write(n, path, text)
		if f(); err == nil {
			l.Write(n, path, string(old))
		} else {
			l.Must(os.Remove(l.Path(n, path)))
		}
	}
	config, key := l.Read(d1, "/etc/saru/saru.toml"), l.Read(d1, "/etc/saru/cluster.key")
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
		l.ExpectNoChange(d1, sarulab.PushLine+" --dry_run", 0, `^10.9.0.3  would write saru.toml;.*another round`)
	})
	withFile(d1, "/etc/key", key, func() {
		withConfig(strings.Replace(config, "saru/cluster.key", "key", 1), func() {
			refuse(1, `^10.9.0.3  FAILED: it lacks /etc/key`)
			withFile(d3, "/etc/key", seal.NewKey(), func() { refuse(1, `^10.9.0.4  FAILED: .*has other keys`) })
		})
	})

	l.Install(d1, "hook", "")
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

	l.ExpectNoChange(d1, sarulab.PushLine+" -- -v", 2, "is not a host")
	l.ExpectNoChange(d1, "saru push --ssh true", 1, `^10.9.0.3  FAILED: saru gave no answer`)
	l.ExpectNoChange(d1, "echo '{\"step\":\"write\",\"files\":{\"../x\":\"\"}}' | saru push --receive", 2, "not a whole request")
	l.Install(d1, "edit", `echo '# later' >>/etc/saru/saru.toml; exec `+l.Login()+` "$@"`)
	withConfig(config, func() {
		l.Expect(d1, "saru push --ssh edit; tail -1 /etc/saru/saru.toml", 0, `^10.9.0.2  FAILED: its files were edited`, `^10.9.0.3  keeps its old files`, "^# later")
	})

	l.RunIn(d3.NS, "ip address flush dev eth0")
	l.RunIn(d3.NS, "ip link add ens4 up type veth peer name other")
	l.RunIn(d3.NS, "ip address add 10.9.0.4/24 dev ens4")
	refuse(1, `^10.9.0.4  FAILED: .* of ens4.*write "auto"`)
	l.RunIn(d3.NS, "ip link set eth0 down")
	l.RunIn(d3.NS, "ip link set eth0 name ens3")
	refuse(1, `^10.9.0.4  FAILED: .*eth0`)
	l.Expect(d1, sarulab.PushLine+" 10.9.0.3", 0, `^10.9.0.3  wrote saru.toml; not running: saru`, `^left out: 10.9.0.4`)
}

func TestPushFromDirectorThatMissedOneIsRefused(t *testing.T) {
	l, d1, d2, d3 := sarulab.NewSSHHosts(t)
	l.Edit(d1, `"10.9.0.3"`, `"10.9.0.3", "10.9.0.4"`)
	l.Expect(d1, sarulab.PushLine, 0)
	l.Edit(d1, `"10.9.0.100"`, `"10.9.0.100", "10.9.0.101"`)
	l.Expect(d1, sarulab.PushLine+" 10.9.0.3", 0, "^left out: 10.9.0.4")

	// Its file is now the one that was edited last, and still lacks the address.
	l.Edit(d3, `delay = "0s"`, `delay = "1s"`)
	l.ExpectNoChange(d3, sarulab.PushLine, 1, `^10.9.0.2  FAILED: .*push from 10.9.0.2 .* has missed`, `^10.9.0.3  FAILED`, "nothing was changed; .*--force")
	l.ExpectNoChange(d2, sarulab.PushLine, 1, `^10.9.0.4  FAILED: .*edit of its own`, `^- saru.toml: timing.delay = "1s"`)
	l.Edit(d3, `delay = "1s"`, `delay = "0s"`)
	l.Expect(d2, sarulab.PushLine, 0, `^10.9.0.4  wrote saru.toml`)
	l.Edit(d3, `delay = "0s"`, `delay = "1s"`)
	l.Expect(d3, sarulab.PushLine, 0, `^10.9.0.2  wrote saru.toml`)

	l.Edit(d1, `delay = "1s"`, `delay = "2s"`)
	l.Expect(d1, sarulab.PushLine+" 10.9.0.2", 0, "^left out")
	l.Expect(d2, sarulab.PushLine, 1, `^10.9.0.2  FAILED: .* has missed`, `^10.9.0.4  ready`)
	l.Expect(d2, sarulab.PushLine+" --force", 0, `^10.9.0.2  wrote saru.toml`)
	l.Edit(d2, `delay = "1s"`, `delay = "3s"`)
	l.Expect(d2, sarulab.PushLine, 0, `^10.9.0.2  wrote saru.toml`)
}

func TestPushDoesNotOverwriteOneThatOvertakesIt(t *testing.T) {
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	l.Edit(d1, "[share]", "# first\n[share]")
	l.Edit(d2, "[share]", "# second\n[share]")
	l.RecordImport(d2)
	// d2 begins a push of its own between the validation and the write.
	l.Install(d1, "overtake", fmt.Sprintf(`[ ! -e /run/validated ] || %[1]s 10.9.0.3 '/usr/local/sbin/saru push 10.9.0.3' </dev/null >&2
touch /run/validated; exec %[1]s "$@"`, l.Login()))
	l.Expect(d1, "saru push --ssh overtake", 1, `^10.9.0.3  FAILED: .* has missed`)
	if !strings.Contains(l.Read(d2, "/etc/saru/saru.toml"), "# second") {
		t.Error("d2 has lost its edit")
	}
}

func TestPushLeavesWitnessAloneAndExplainsRefusedReload(t *testing.T) {
	need.Long(t)
	l, d1, d2, w := sarulab.NewSSHHosts(t)
	l.Write(w, "/etc/saru/cluster.key", l.Read(d1, "/etc/saru/cluster.key"))
	clusterSection, _, _ := strings.Cut(l.Read(d1, "/etc/saru/saru.toml"), "[share]")
	l.Write(w, "/etc/saru/saru.toml", clusterSection+"role = 'witness'\n")
	for _, n := range l.Nodes {
		l.Edit(n, `"10.9.0.3"]`, fmt.Sprintf("\"10.9.0.3\", \"10.9.0.4\"]\nnode = %q\nquorum = 'majority'\nvoters = ['d1', 'd2', 'd3']", n.Name))
	}
	l.StartDaemons(d1, d2)
	d1.Await(func(st *api.Status) bool { return st.ClusterVerdict().ServingDirectors == 2 })
	d2.Await(func(st *api.Status) bool { return st.ClusterVerdict().ServingDirectors == 2 })
	witnessFile := l.Read(w, "/etc/saru/saru.toml")
	l.ExpectNoChange(d1, sarulab.PushLine, 0, `^10.9.0.3  has the files already; keeps its own cluster.node`, `^10.9.0.4  a witness, which keeps its own file$`)
	l.ExpectNoChange(w, sarulab.PushLine, 2, "push from a director")

	l.Edit(d1, "'d3'", "'d3', 'd4', 'd5'")
	l.Expect(d1, sarulab.PushLine, 1, `FAILED: .*more than one voter.*has its old files again`, "the change was undone")
	l.Expect(d1, "mv /etc/saru/saru.toml.rejected /etc/saru/saru.toml", 0)
	l.Expect(d1, sarulab.PushLine+" --no_undo", 1, `^10.9.0.3  FAILED: .*more than one voter.*wrote saru.toml`, `^10.9.0.4  a witness.*its cluster.voters differs`,
		"in place, but not in force on 10.9.0.2, 10.9.0.3")
	l.Edit(d1, ", 'd4', 'd5'", "")
	l.Expect(d1, sarulab.PushLine, 0)
	if l.Read(w, "/etc/saru/saru.toml") != witnessFile {
		t.Error("the witness's file has changed")
	}
}

func TestDirectorThatCannotStartLeavesTheOthersUnchanged(t *testing.T) {
	l, d1, d2, d3 := sarulab.NewSSHHosts(t)
	l.StartDaemons(d1, d2)
	l.AwaitHealthy(d1, 2)
	l.Edit(d1, `"10.9.0.3"`, `"10.9.0.3", "10.9.0.4"`)
	l.RunIn(d3.NS, "ip address add 10.9.0.100/32 dev eth0")
	before := l.Read(d2, "/etc/saru/saru.toml")
	l.Expect(d1, sarulab.PushLine+" --start", 1, `^10.9.0.3  keeps its old files$`, `^10.9.0.4  FAILED: it cannot start: .*10.9.0.100`, "no daemon was reloaded")
	if l.Read(d2, "/etc/saru/saru.toml") != before {
		t.Error("d2 has a new file")
	}
	l.Expect(d1, "saru status", 0, "2 of 2 directors serve")
}

func TestForcedImportUpdatesRunningDirector(t *testing.T) {
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	l.StartDaemons(d2)
	d2.Await(sarulab.HasAddresses("10.9.0.100"))
	const copyFiles = `saru init --export | $ssh 10.9.0.3 '/usr/local/sbin/saru init --import`
	l.Edit(d1, `"10.9.0.100"`, `"10.9.0.100", "10.9.0.101"`)
	l.Edit(d1, "[timing]", "[notify]\nrun = '/usr/local/sbin/hook'\n[timing]")
	l.Write(d2, "/etc/saru/syncd.toml", "# no longer wanted")
	l.ExpectNoChange(d1, copyFiles+"'", 2, "has another saru.toml.*--force")
	l.ExpectNoChange(d1, copyFiles+" --force --dry_run'", 0, "would replace +/etc/saru/saru.toml", "would remove +/etc/saru/syncd.toml")
	l.Expect(d1, copyFiles+" --force'", 0, "removed +/etc/saru/syncd.toml", `TO DO: /usr/local/sbin/hook, .* is\s+missing`, "^saru .*share.addresses")
	l.Expect(d2, "saru status; stat -c '%a %n' /etc/saru/*", 0, "10.9.0.101", "^600 /etc/saru/syncd.toml.old")

	key := l.Read(d1, "/etc/saru/cluster.key")
	l.Write(d1, "/etc/saru/cluster.key", seal.NewKey())
	l.ExpectNoChange(d1, copyFiles+" --force'", 2, "runs with another key")
	l.Write(d1, "/etc/saru/cluster.key", key)

	l.Edit(d1, "[share]", "[share]\nid = 2")
	l.Expect(d1, copyFiles+" --force'", 1, "share 1 is not in the configuration", "the new files stay in place")

	l.Expect(d2, "saru init --force --target local --peers 10.9.0.2 --address 10.9.0.102:80", 0, "saved +/etc/saru/saru.toml.old", "until 'saru push'")
	if l.Read(d2, "/etc/saru/cluster.key") != key {
		t.Error("the key has changed")
	}
}
