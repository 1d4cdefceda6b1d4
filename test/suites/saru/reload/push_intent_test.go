package reload

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"saru/internal/saru/api"
	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

func TestPushLeavesRemovedShareToRestart(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	const second = "[[share]]\nid = 2\naddresses = ['10.9.0.102']\ninterface = 'eth0'\nmode = 'flood'\ntarget = 'local'\n"
	for _, n := range []*sarulab.Node{d1, d2} {
		l.Edit(n, "[share]", "[[share]]")
		appendToConfig(l, n, second)
	}
	startPair(l, d1, d2)
	// The other share applies the rest of the edit, so that is still judged.
	l.Write(d1, "/run/away", "1")
	expectUndo(l, d1, func() { l.Edit(d1, second, awayTracker) }, "FAILED: tracker away fails")
	l.Edit(d1, second, "")
	l.Expect(d1, sarulab.PushLine, 1, "^10.9.0.3 .*restart saru.*wrote saru.toml", "the new files are in place")
}

func TestPushAcceptsMaintenanceFlagOfNamedDirector(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	startPair(l, d1, d2)
	l.Write(d1, "/run/away", "1")
	l.Write(d2, "/run/away", "1")
	appendToConfig(l, d1, awayTracker+"directors = ['10.9.0.3']\n")
	l.Expect(d1, sarulab.PushLine, 0, "now degraded")
	expectUndo(l, d1, func() { l.Edit(d1, "['10.9.0.3']", "['10.9.0.2', '10.9.0.3']") })
	d1.Await(sarulab.DirectorsServe(1, 2))
}

func TestFirstPushRefusesLostValueAndWrongInterface(t *testing.T) {
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	l.Edit(d2, `lease = "1s"`, `lease = "2s"`)
	l.StartDaemons(d1, d2)
	for _, n := range []*sarulab.Node{d1, d2} {
		n.Await(sarulab.HasAddresses("10.9.0.100"))
		l.RunIn(n.NS, "ip link add eth1 up type veth peer name other")
	}
	appendToConfig(l, d1, "# edited\n")
	l.ExpectNoChange(d1, sarulab.PushLine, 1, "edit of its own", `^- saru.toml: timing.lease = "2s"`)
	l.Edit(d2, `lease = "2s"`, `lease = "1s"`)
	l.ExpectNoChange(d1, sarulab.PushLine+" --dry_run", 0)

	l.Edit(d1, `"eth0"`, `"eth1"`)
	l.ExpectNoChange(d1, sarulab.PushLine, 2, "do not arrive on eth1")
	l.Expect(d1, sarulab.PushLine+" --no_undo", 0)
	l.Expect(d1, sarulab.PushLine, 0)
}

// d2 has changed the setting that d1 then changes too, and has reloaded its edit.
func TestFirstPushRefusesEditWithoutHistory(t *testing.T) {
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	l.ForgetPushes(d1, d2)
	l.Edit(d2, `lease = "1s"`, `lease = "2s"`)
	l.StartDaemons(d1, d2)
	d1.Await(sarulab.HasAddresses("10.9.0.100"))
	l.Edit(d1, `lease = "1s"`, `lease = "3s"`)
	l.ExpectNoChange(d1, sarulab.PushLine, 1, "edit of its own", `^- saru.toml: timing.lease = "2s"`, "--force")
	l.Edit(d2, `lease = "2s"`, `lease = "1s"`)
	l.ExpectNoChange(d1, sarulab.PushLine+" --dry_run", 0, "^10.9.0.3  would write saru.toml")
}

// No daemon runs, so only what init has recorded tells the copied files from edited ones.
func TestFirstPushAfterInitRefusesOnlyEdits(t *testing.T) {
	for name, copyFiles := range map[string]string{
		"import": "saru init --export | $ssh 10.9.0.3 '/usr/local/sbin/saru init --import' && rm /etc/saru/.inputs",
		"copy":   "tar -C /etc -c saru/saru.toml saru/cluster.key | $ssh 10.9.0.3 'tar -C /etc -x'",
	} {
		t.Run(name, func(t *testing.T) {
			l, d1, d2 := sarulab.NewBlankPair(t)
			l.Expect(d1, "saru init --address 10.9.0.100 --target local --peers 10.9.0.3 && "+copyFiles, 0)
			appendToConfig(l, d1, "# edited\n")
			copied := l.Read(d2, sarulab.ConfigFile)
			appendToConfig(l, d2, awayTracker)
			l.ExpectNoChange(d1, sarulab.PushLine, 1, "edit of its own", `^- saru.toml: track\[away\].file`)
			l.Write(d2, sarulab.ConfigFile, copied)
			l.Expect(d1, sarulab.PushLine, 0, "^10.9.0.3  wrote saru.toml")
		})
	}
}

func TestPushRefusesToLeaveReadyDirectorBehind(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	for _, n := range []*sarulab.Node{d1, d2} {
		appendToConfig(l, n, "[control]\nexpect = ['syncd']\n")
		l.Write(n, syncdFile, "# All is inherited.")
		startOtherDaemons(l, n, syncdFile)
	}
	startPair(l, d1, d2)
	const refusal = "10.9.0.3 has left cluster.join but still takes clients"
	l.Edit(d1, `, "10.9.0.3"`, "")
	l.ExpectNoChange(d1, sarulab.PushLine, 2, refusal)
	l.Edit(d1, `"10.9.0.2"`, `"10.9.0.2", "10.9.0.4"`)
	l.ExpectNoChange(d1, sarulab.PushLine, 2, refusal)

	// The same director is visited at its new address.
	l.RunIn(d2.NS, "ip address add 10.9.0.13/24 dev eth0")
	l.Must(os.Symlink(d2.Addr, filepath.Join(l.Dir, "10.9.0.13")))
	l.Edit(d1, `"10.9.0.4"`, `"10.9.0.13"`)
	l.ExpectNoChange(d1, sarulab.PushLine+" --dry_run", 0)

	l.Edit(d1, `"10.9.0.13"`, `"10.9.0.4"`)
	l.StopCleanly(d2)
	d1.Await(func(st *api.Status) bool { return st.ClusterVerdict().ServingDirectors == 1 })
	l.Expect(d1, sarulab.PushLine, 0, "^10.9.0.4  wrote")
}

func TestPushCopiesNoFilesThatDoNotFitTogether(t *testing.T) {
	l, d1, _, _ := sarulab.NewSSHHosts(t)
	appendToConfig(l, d1, "[control]\nexpect = ['syncd', 'checkd']\n")
	l.Write(d1, syncdFile, "kernel.source = 'daemon'")
	l.Write(d1, checkdFile, "[[service]]\nlisten = '10.9.0.100:80'\nservers = '2001:db8::21'\nforward = 'tun'")
	l.ExpectNoChange(d1, sarulab.PushLine, 2, "differ in address family")
}

func TestPartnerComparesPrioritiesAfterPushThatLeftItOut(t *testing.T) {
	l, d1, d2 := sarulab.NewBlankPair(t)
	const path = "/etc/keepalived/keepalived.conf"
	const source = "vrrp_instance A {\ninterface eth0\npriority %d\nvirtual_ipaddress {\n10.9.0.100\n}\n}\n"
	l.Write(d1, path, fmt.Sprintf(source, 120))
	l.Write(d2, path, fmt.Sprintf(source, 150))
	l.Expect(d1, "saru init --from "+path+" --peers 10.9.0.3 && "+sarulab.PushLine+" 10.9.0.2", 0, "^left out: 10.9.0.3")
	l.Expect(d1, sarulab.PushLine, 0, "^10.9.0.3 .*TO DO: .*share.failback")
}

// installTrap installs a login "trip", which runs a script in place of the first request of a step.
func installTrap(l sarulab.SSHHosts, n *sarulab.Node, step, script string) {
	l.Install(n, "trip", `request=$(cat)
case $request in *'"step":"`+step+`"'*) [ -e /run/tripped ] || { touch /run/tripped; `+script+`; }; esac
echo "$request" | `+l.Login()+` "$@"`)
}

func TestRepeatedPushUndoesKilledOne(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	startPair(l, d1, d2)
	installTrap(l, d1, "write", "kill -KILL $PPID; exit 255")
	expectUndo(l, d1, func() {
		appendToConfig(l, d1, awayTracker)
		l.Expect(d1, "saru push --ssh trip; exit $?", 137)
		l.Write(d1, "/run/away", "1")
		l.Write(d2, "/run/away", "1")
		d1.Await(sarulab.DirectorsServe(1, 2))
	}, "^10.9.0.2  FAILED: tracker away fails", "^10.9.0.3  keeps its old files")
	l.AwaitHealthy(d1, 2)
}

func TestUndoOutlastsInterrupts(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	startPair(l, d1, d2)
	installTrap(l, d1, "restore", "kill -INT $PPID; sleep 1; kill -INT $PPID")
	l.Write(d2, "/run/away", "1")
	appendToConfig(l, d1, awayTracker)
	l.Expect(d1, "saru push --ssh trip", 1, "the change was undone")
}

func TestUndoSucceedsOnDirectorWhoseDaemonHasDied(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	startPair(l, d1, d2)
	installTrap(l, d1, "reload", "kill -KILL $(cat /run/other.pid)")
	l.Write(d1, "/run/other.pid", strconv.Itoa(d2.Cmd.Process.Pid))
	appendToConfig(l, d1, awayTracker)
	l.Expect(d1, "saru push --ssh trip", 1, "the change was undone")
}

func TestCheckJudgesPermissionsByRunningDaemon(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := sarulab.NewSSHHosts(t)
	l.StartDaemons(d1)
	d2.StartWith(nil, l.Login(), d2.Addr, sarulab.RootPath+"exec setpriv --bounding-set -dac_override,-dac_read_search saru --log_facility -")
	for _, n := range []*sarulab.Node{d1, d2} {
		n.Await(sarulab.HasAddresses("10.9.0.100"))
		l.Must(os.Chown(l.Path(n, sarulab.ConfigFile), 1500, 1500))
	}
	l.Expect(d1, "saru check", 0)
	l.Expect(d2, "saru check", 2, "cannot read /etc/saru/saru.toml")
	l.StopCleanly(d1)
	l.Expect(d1, "saru check", 0, "cannot read /etc/saru/saru.toml")
}
