package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"saru/internal/saru/api"
	"saru/test/need"
)

func TestPushLeavesRemovedShareToRestart(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := newPushLab(t)
	const second = "[[share]]\nid = 2\naddresses = ['10.9.0.102']\ninterface = 'eth0'\ntarget = 'local'\n"
	for _, n := range []*node{d1, d2} {
		l.edit(n, "[share]", "[[share]]")
		l.appendToConfig(n, second)
	}
	l.startPair(d1, d2)
	// The other share applies the rest of the edit, so that is still judged.
	l.write(d1, "/run/away", "1")
	l.expectUndo(d1, func() { l.edit(d1, second, awayTracker) }, "FAILED: tracker away fails")
	l.edit(d1, second, "")
	l.expect(d1, pushLine, 1, "^10.9.0.3 .*restart saru.*wrote saru.toml", "the new files are in place")
}

func TestPushAcceptsMaintenanceFlagOfNamedDirector(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := newPushLab(t)
	l.startPair(d1, d2)
	l.write(d1, "/run/away", "1")
	l.write(d2, "/run/away", "1")
	l.appendToConfig(d1, awayTracker+"directors = ['10.9.0.3']\n")
	l.expect(d1, pushLine, 0, "now degraded")
	l.expectUndo(d1, func() { l.edit(d1, "['10.9.0.3']", "['10.9.0.2', '10.9.0.3']") })
	d1.await(directorsServe(1, 2))
}

func TestFirstPushRefusesLostValueAndWrongInterface(t *testing.T) {
	l, d1, d2, _ := newPushLab(t)
	l.edit(d2, `lease = "1s"`, `lease = "2s"`)
	l.startDaemons(d1, d2)
	for _, n := range []*node{d1, d2} {
		n.await(hasAddresses("10.9.0.100"))
		l.run(n.ns, "ip link add eth1 up type veth peer name other")
	}
	l.appendToConfig(d1, "# edited\n")
	l.expectNoChange(d1, pushLine, 1, "edit of its own", `^- saru.toml: timing.lease = "2s"`)
	l.edit(d1, `lease = "1s"`, `lease = "3s"`)
	l.expectNoChange(d1, pushLine+" --dry_run", 0)

	l.edit(d1, `"eth0"`, `"eth1"`)
	l.expectNoChange(d1, pushLine, 2, "do not arrive on eth1")
	l.expect(d1, pushLine+" --no_undo", 0)
	l.expect(d1, pushLine, 0)
}

func TestPushRefusesToLeaveReadyDirectorBehind(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := newPushLab(t)
	for _, n := range []*node{d1, d2} {
		l.appendToConfig(n, "[control]\nexpect = ['syncd']\n")
		l.write(n, syncdFile, "# All is inherited.")
		l.startOtherDaemons(n, syncdFile)
	}
	l.startPair(d1, d2)
	const refusal = "10.9.0.3 has left cluster.join but still takes clients"
	l.edit(d1, `, "10.9.0.3"`, "")
	l.expectNoChange(d1, pushLine, 2, refusal)
	l.edit(d1, `"10.9.0.2"`, `"10.9.0.2", "10.9.0.4"`)
	l.expectNoChange(d1, pushLine, 2, refusal)

	// The same director is visited at its new address.
	l.run(d2.ns, "ip address add 10.9.0.13/24 dev eth0")
	l.must(os.Symlink(d2.addr, filepath.Join(l.dir, "10.9.0.13")))
	l.edit(d1, `"10.9.0.4"`, `"10.9.0.13"`)
	l.expectNoChange(d1, pushLine+" --dry_run", 0)

	l.edit(d1, `"10.9.0.13"`, `"10.9.0.4"`)
	l.stopCleanly(d2)
	d1.await(func(st *api.Status) bool { return st.ClusterVerdict().ServingDirectors == 1 })
	l.expect(d1, pushLine, 0, "^10.9.0.4  wrote")
}

func TestPushCopiesNoFilesThatDoNotFitTogether(t *testing.T) {
	l, d1, _, _ := newPushLab(t)
	l.appendToConfig(d1, "[control]\nexpect = ['syncd', 'checkd']\n")
	l.write(d1, syncdFile, "kernel.source = 'daemon'")
	l.write(d1, checkdFile, "[[service]]\nlisten = '10.9.0.100:80'\nservers = '2001:db8::21'\nforward = 'tun'")
	l.expectNoChange(d1, pushLine, 2, "differ in address family")
}

func TestPartnerComparesPrioritiesAfterPushThatLeftItOut(t *testing.T) {
	l, d1, d2 := newBlankPair(t)
	const path = "/etc/keepalived/keepalived.conf"
	const source = "vrrp_instance A {\ninterface eth0\npriority %d\nvirtual_ipaddress {\n10.9.0.100\n}\n}\n"
	l.write(d1, path, fmt.Sprintf(source, 120))
	l.write(d2, path, fmt.Sprintf(source, 150))
	l.expect(d1, "saru init --from "+path+" --peers 10.9.0.3 && "+pushLine+" 10.9.0.2", 0, "^left out: 10.9.0.3")
	l.expect(d1, pushLine, 0, "^10.9.0.3 .*TO DO: .*share.failback")
}

// installTrap installs a login "trip", which runs a script in place of the first request of a step.
func (l pushLab) installTrap(n *node, step, script string) {
	l.install(n, "trip", `request=$(cat)
case $request in *'"step":"`+step+`"'*) [ -e /run/tripped ] || { touch /run/tripped; `+script+`; }; esac
echo "$request" | `+l.login()+` "$@"`)
}

func TestRepeatedPushUndoesKilledOne(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := newPushLab(t)
	l.startPair(d1, d2)
	l.installTrap(d1, "write", "kill -KILL $PPID; exit 255")
	l.expectUndo(d1, func() {
		l.appendToConfig(d1, awayTracker)
		l.expect(d1, "saru push --ssh trip; exit $?", 137)
		l.write(d1, "/run/away", "1")
		l.write(d2, "/run/away", "1")
		d1.await(directorsServe(1, 2))
	}, "^10.9.0.2  FAILED: tracker away fails", "^10.9.0.3  keeps its old files")
	l.awaitHealthy(d1, 2)
}

func TestUndoOutlastsInterrupts(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := newPushLab(t)
	l.startPair(d1, d2)
	l.installTrap(d1, "restore", "kill -INT $PPID; sleep 1; kill -INT $PPID")
	l.write(d2, "/run/away", "1")
	l.appendToConfig(d1, awayTracker)
	l.expect(d1, "saru push --ssh trip", 1, "the change was undone")
}

func TestUndoSucceedsOnDirectorWhoseDaemonHasDied(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := newPushLab(t)
	l.startPair(d1, d2)
	l.installTrap(d1, "reload", "kill -KILL $(cat /run/other.pid)")
	l.write(d1, "/run/other.pid", strconv.Itoa(d2.cmd.Process.Pid))
	l.appendToConfig(d1, awayTracker)
	l.expect(d1, "saru push --ssh trip", 1, "the change was undone")
}

func TestCheckJudgesPermissionsByRunningDaemon(t *testing.T) {
	need.Long(t)
	l, d1, d2, _ := newPushLab(t)
	l.startDaemons(d1)
	d2.startWith(nil, l.login(), d2.addr, rootPath+"exec setpriv --bounding-set -dac_override,-dac_read_search saru --log_facility -")
	for _, n := range []*node{d1, d2} {
		n.await(hasAddresses("10.9.0.100"))
		l.must(os.Chown(l.path(n, configFile), 1500, 1500))
	}
	l.expect(d1, "saru check", 0)
	l.expect(d2, "saru check", 2, "cannot read /etc/saru/saru.toml")
	l.stopCleanly(d1)
	l.expect(d1, "saru check", 0, "cannot read /etc/saru/saru.toml")
}
