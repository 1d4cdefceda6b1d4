package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"saru/test/need"
)

// A share restarts on a changed interface with the configuration that is in force. A
// mistake in the file must not keep it closed.
func TestShareRestartsDespiteBrokenConfigFile(t *testing.T) {
	l := newLab(t, 1, "")
	d := l.nodes[0]
	d.start()
	l.awaitBuckets("it serves", l.sharedBy(1))
	l.editConfig(`"eth0"`, `eth0`)
	d.signal(syscall.SIGHUP)
	d.awaitHealth(1, hasProblem("reload_refused", d.name))

	l.run(d.ns, "ip link del eth0")
	l.plug(d.ns, "br0", d.name, d.addr)
	d.awaitWarning("restarting the share")
	l.awaitBuckets("it serves again", l.sharedBy(1))
	d.awaitHealth(1, hasProblem("reload_refused", d.name))
}

// The flag --keep is for the exit. A filter that outlasted a restart of the share would hold on to the
// socket of the lease.
func TestShareRestartsDespiteKeepFlag(t *testing.T) {
	l := newLab(t, 1, "")
	d := l.nodes[0]
	d.startWith(nil, "sh", "-c", `exec "$@" --keep`, "sh")
	d.awaitServedShares(1)
	d.restartShareOnEth0()
	d.awaitServedShares(1)

	d.signal(syscall.SIGTERM)
	d.wait()
	if tables := l.run(d.ns, "nft list tables"); !strings.Contains(tables, " saru\n") {
		t.Errorf("the table was not kept at the exit:\n%s", tables)
	}
}

// An operator drains a director to work on its network. The share restarts on the new
// interface, and keeps the drain and the weight.
func TestDrainAndWeightSurviveShareRestart(t *testing.T) {
	l := newLab(t, 2, "")
	d := l.nodes[1]
	l.start()
	_, err := d.saru("weight", "300")
	l.must(err)
	l.must(d.command("drain"))
	l.run(d.ns, "ip link del eth0")
	l.plug(d.ns, "br0", d.name, d.addr)
	d.awaitLogText("restarting the share")
	l.eventually("it has joined", func() string {
		st, err := d.status()
		if err != nil || st.State != "ready" && st.State != "draining" {
			return "not yet"
		}
		if st.State != "draining" || st.Members[0].Weight != 300 {
			t.Fatalf("it is %s, with weight %d", st.State, st.Members[0].Weight)
		}
		return ""
	})
	l.must(d.command("undrain"))
	l.awaitBuckets("it has three quarters", func(open map[string]int) bool { return open[d.name] == 192 })
}

// A reload arrives while the share restarts. The share applies it when it runs again. A notify
// program prolongs the restart, since a share ends only after its last programs.
func TestReloadDuringShareRestartIsAppliedAfterwards(t *testing.T) {
	script := filepath.Join(t.TempDir(), "role")
	l := newLab(t, 1, fmt.Sprintf("[notify]\nkeepalived = %q\ntimeout = '10m'", script))
	l.must(os.WriteFile(script, []byte(`[ "$3" = STOP ] || exit 0
touch "$0.hold"
while [ -e "$0.hold" ]; do sleep 0.1; done`), 0o700))
	d := l.nodes[0]
	// The second share keeps running, and shows when the process has handled the signal.
	l.addBridge("br1")
	l.plugInside(d.ns, "eth1", "far", "10.10.0.2")
	l.editConfig("[share]", "[[share]]\nid = 7\naddresses = ['10.10.0.107']\ninterface = 'eth1'\ntarget = 'local'\n[[share]]")
	l.start()

	l.run(d.ns, "ip link del eth0")
	l.plug(d.ns, "br0", d.name, d.addr)
	l.eventually("the first share is stopping", func() string {
		if _, err := os.Stat(script + ".hold"); err != nil {
			return err.Error()
		}
		return ""
	})
	l.editConfig("[cluster]", "[cluster]\nweight = 300")
	d.signal(syscall.SIGHUP)
	d.awaitLogText(`"the weight of this node is 300" share=7`)
	l.must(os.Remove(script + ".hold"))
	d.await(hasWeight(1, d.name, 300))
}

// Adding a share takes a restart of saru. The status must not list the new share when only an
// existing share has restarted.
func TestAddedShareIsNotListedAfterShareRestart(t *testing.T) {
	l := newLab(t, 1, "")
	d := l.nodes[0]
	l.start()
	l.editConfig("[share]", "[[share]]\nid = 7\n[[share]]")
	d.signal(syscall.SIGHUP)
	d.awaitLogText("share 7 is new")
	d.restartShareOnEth0()
	d.awaitServedShares(1)
}

// A share's ports, control socket and table follow from its position among the shares. A
// reload that adds or removes a share with a lower id must not move them when the share
// restarts. The share would lose its peers, or wait for ever for the socket of another share.
func TestRestartedShareKeepsItsPortsSocketAndTable(t *testing.T) {
	const lower = "[[share]]\nid = 1\naddresses = ['10.10.0.101']\ninterface = 'eth1'\ntarget = 'local'\n"
	const restarting = "[[share]]\nid = 7"
	for _, c := range []struct {
		name, before, after string
		wantShares          []int
		wantTables          []string
	}{
		{"added", restarting, lower + restarting, []int{7}, []string{"saru"}},
		{"removed", lower + restarting, restarting, []int{1, 7}, []string{"saru", "saru-7"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := newLab(t, 1, "")
			d := l.nodes[0]
			l.addBridge("br1")
			l.plugInside(d.ns, "eth1", "far", "10.10.0.2")
			l.editConfig("[share]", c.before)
			d.start()
			d.awaitServedShares(c.wantShares...)
			l.editConfig(c.before, c.after)
			// The new weight shows in the status when the share has accepted the file.
			l.editConfig("[cluster]", "[cluster]\nweight = 300")
			d.signal(syscall.SIGHUP)
			d.await(hasWeight(7, d.name, 300))
			d.restartShareOnEth0()
			d.awaitServedShares(c.wantShares...)
			tables := l.run(d.ns, "nft list tables")
			for _, name := range c.wantTables {
				if !strings.Contains(tables, " "+name+"\n") {
					t.Errorf("table %s is missing:\n%s", name, tables)
				}
			}
		})
	}
}

// restartShareOnEth0 recreates eth0, and waits until the share on it has stopped.
func (n *node) restartShareOnEth0() {
	n.Helper()
	n.run(n.ns, "ip link del eth0")
	n.plug(n.ns, "br0", n.name, n.addr)
	n.awaitWarning("restarting the share")
}

// awaitServedShares waits until the status lists exactly the shares with the given ids, each
// with all buckets open.
func (n *node) awaitServedShares(ids ...int) {
	n.Helper()
	n.eventually(fmt.Sprint("the served shares are ", ids), func() string {
		st, err := n.status()
		if err != nil {
			return err.Error()
		}
		var listed []int
		for _, s := range st.Shares {
			if s.Share.OpenBuckets != 256 {
				return fmt.Sprintf("share %d is %s: %s", s.Share.ID, s.State, s.StateReason)
			}
			listed = append(listed, s.Share.ID)
		}
		if !slices.Equal(listed, ids) {
			return fmt.Sprint("they are ", listed)
		}
		return ""
	})
}

// needLinkType skips the test if the kernel lacks the type in these arguments of "ip link add".
func needLinkType(t *testing.T, args string) {
	t.Helper()
	_, rest, _ := strings.Cut(args, "type ")
	need.LinkType(t, strings.Fields(rest)[0])
}

// A director's interface is deleted and created again, as by a restart of the network. Linux
// 6.1 then drops the ingress chain, 6.12.113 keeps it without its hook, and 6.18 hooks it
// again. On each the director regains its memberships, answers ARP and serves. It runs alone,
// so no other director can hide a fault; TestDirectorRejoinsOnRecreatedInterface has two.
func TestShareRecoversOnRecreatedInterface(t *testing.T) {
	need.Kernel(t, need.Cluster)
	const group = "ip maddr show dev eth1 | grep -q 'inet  239.255'"
	for _, c := range []struct {
		name, setup, device string
		// kind holds the arguments of "ip link add" for an interface on top of the interface
		// "card". If it is empty, the card itself is unplugged.
		kind     string
		restored string
	}{
		{"vlan", setupFlood, "eth0", "link card type vlan id 20", "bridge fdb show dev eth0 | grep -q 02:00:5e:00:01"},
		{"bond", setupForward, "eth0", "type bond mode active-backup", "tc filter show dev eth0 ingress | grep -q saru-fence"},
		{"bridge", setupNfqueue, "eth0", "type bridge", "bridge fdb show dev eth0 | grep -q 02:00:5e:00:01"},
		{"hotplug", setupForward, "eth0", "", "tc filter show dev eth0 ingress | grep -q saru-fence"},
		{"cluster", setupFlood, "eth1", "", group},
		{"inside", setupNAT, "eth1", "", group + "; bridge fdb show dev eth1 | grep -q 02:00:5e:00:02"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newSite(t, c.setup)
			d := s.victim
			address := map[string]string{"eth0": d.addr, "eth1": "192.168.6.2"}[c.device]
			up := fmt.Sprintf("; ip link set %s up; ip addr add %s/24 dev %[1]s", c.device, address)
			// A card that visits another namespace returns with its index and its MAC.
			recreate := fmt.Sprintf(`home=$$; unshare -n sh -ec "nsenter -t $home -n ip link set %s netns \$\$; ip link set %[1]s netns $home"`, c.device) + up
			if c.kind != "" {
				s.must(d.sh("ip addr flush dev eth0; ip link set eth0 down; ip link set eth0 name card"))
				needLinkType(t, c.kind)
				create := "ip link add name eth0 " + c.kind
				if c.name == "vlan" {
					for _, command := range []string{"set d1 nomaster", "add name d1.20 link d1 type vlan id 20", "set d1.20 master br0 up"} {
						s.run(s.switchNS, "ip link "+command)
					}
				} else {
					create += "; ip link set card down; ip link set card master eth0"
				}
				create += "; ip link set card up" + up
				s.must(d.sh(create))
				recreate = "ip link del eth0; " + create
			}
			d.start()
			s.awaitBuckets("it serves", s.sharedBy(1))
			logged := "restarting the share"
			if c.name == "cluster" {
				logged = "multicast group"
			}
			s.awaitWarningAfter(logged, func() { s.must(d.sh(recreate)) })
			s.awaitBuckets("it serves again", s.sharedBy(1))
			s.awaitScriptSuccess(c.restored)
			s.awaitAnswers("the interface's return")
		})
	}
}

// 'saru check' refuses interfaces that would not receive the share's frames, and gives the
// remedy.
func TestCheckRefusesUnusableInterface(t *testing.T) {
	need.Kernel(t, need.Cluster)
	const enslave = "; ip link set eth0 down; ip link set eth0 master top"
	for _, c := range []struct{ name, kind, then, device, mode, wantText string }{
		{"bridge", "type bridge", enslave, "eth0", setupFlood, "name top"},
		{"bond", "type bond", enslave, "eth0", setupForward, "name top"},
		{"macvlan", "link eth0 type macvlan mode bridge", "", "top", setupFlood, "name its parent"},
		{"macvlan in mode forward", "link eth0 type macvlan mode bridge", "", "top", setupForward, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := newLab(t, 1, "")
			d := l.nodes[0]
			needLinkType(t, c.kind)
			l.must(d.sh("ip link add name top " + c.kind + c.then + "; ip link set top up"))
			l.editConfig(`interface = "eth0"`, fmt.Sprintf("interface = %q\nmode = %q", c.device, c.mode))
			if out, err := d.saru("check"); (err == nil) != (c.wantText == "") || !strings.Contains(out, c.wantText) {
				t.Errorf("%v\n%s", err, out)
			}
		})
	}
}
