package main

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"saru/partition/lan"
	"saru/test/need"
	"saru/test/released"
)

const vip4, vip6 = "10.9.0.100", "2001:db8:9::100"

// A modeLab has a client, and a server on each director, with IPv4 and IPv6.
type modeLab struct {
	*lab
	host netns.NsHandle // the client
}

// newModeLab adds keys to [share]. Its switch floods nothing.
func newModeLab(t *testing.T, directors int, keys string) *modeLab {
	l := &modeLab{lab: newLab(t, directors, "")}
	l.edit(`["`+vip4+`"]`, fmt.Sprintf("[%q, %q]\n%s", vip4, vip6, keys))
	l.host = l.newNS()
	l.plug(l.host, "br0", "host", "10.9.0.9")
	l.run(l.host, "ip addr add 2001:db8:9::9/64 dev eth0 nodad")
	l.flood("off", l.nodes...)
	t.Cleanup(l.greet("tcp4", ":80").close)
	t.Cleanup(l.greet("tcp6", "[::]:80").close)
	for i, n := range l.nodes {
		l.run(n.ns, fmt.Sprintf("ip addr add 2001:db8:9::%d/64 dev eth0 nodad", i+2))
	}
	return l
}

func (l *modeLab) flood(state string, to ...*node) {
	for _, n := range to {
		l.run(l.sw, "bridge link set dev "+n.name+" flood "+state)
	}
}

func (n *node) macOf(device string) string {
	return strings.Fields(n.lab.run(n.ns, "ip -br link show dev "+device))[2]
}

// learns waits until a host has an address at mac, if it has an entry at all. The host
// sends nothing meanwhile, so it learns that from an announcement.
func (l *lab) learns(host netns.NsHandle, addr, mac string) {
	l.Helper()
	l.eventually(addr+" is at "+mac, func() string {
		if entry := l.run(host, "ip neigh show "+addr); strings.Contains(entry, "lladdr") && !strings.Contains(entry, mac) {
			return entry
		}
		return ""
	})
}

// ownedBy waits until n has the share, and checks that it answers the client.
func (l *modeLab) ownedBy(n *node) {
	l.Helper()
	n.shows(n.name + " has share 1")
	l.servedBy(n, vip4)
	l.servedBy(n, vip6)
}

func (l *modeLab) servedBy(n *node, vip string) {
	l.Helper()
	l.learns(l.host, vip, n.macOf("eth0"))
	if by := l.answers(l.host, "tcp", "", netip.AddrPortFrom(netip.MustParseAddr(vip), 80).String(), 0, 0); by[n.name] != 1 {
		l.Fatalf("%s is answered by %v, want %s", vip, by, n.name)
	}
}

// isFenced waits until n ignores a client that still sends to its MAC.
func (l *modeLab) isFenced(n *node) {
	l.Helper()
	for _, vip := range []string{vip4, vip6} {
		l.run(l.host, "ip neigh replace "+vip+" nud permanent dev eth0 lladdr "+n.macOf("eth0"))
		l.eventually(n.name+" is fenced", func() string {
			err := in(l.host, func() error {
				c, err := net.DialTimeout("tcp", net.JoinHostPort(vip, "80"), pace.lease)
				if err != nil {
					return err
				}
				return c.Close()
			})
			if os.IsTimeout(err) {
				return ""
			}
			return fmt.Sprintf("it answers for %s: %v", vip, err)
		})
		l.run(l.host, "ip neigh change "+vip+" nud stale dev eth0")
	}
}

func (l *lab) noStrangers() {
	l.Helper()
	for _, n := range l.nodes {
		if st, err := n.status(); err != nil || len(st.Strangers)+len(st.LAN) > 0 || st.Filter.Own > 0 {
			l.Errorf("%s reports %v, %v and %d misdirected packets: %v", n.name, st.Strangers, st.LAN, st.Filter.Own, err)
		}
	}
}

func (l *lab) startEach() {
	for _, n := range l.nodes {
		n.start()
	}
}

func skipShort(t *testing.T) {
	if testing.Short() {
		t.Skip("takes more than 10 s")
	}
}

// The share follows the preference through a hang, a crash, a move and a stop.
func TestSingle(t *testing.T) {
	need.Target(t, "test-modes")
	for _, backend := range []string{"nftables", "bpf", "nfqueue"} {
		t.Run(backend, func(t *testing.T) {
			if backend != "nftables" {
				skipShort(t)
			}
			l := newModeLab(t, 2, fmt.Sprintf("mode = 'single'\nprefer = ['d2', 'd1']\nbackend = %q", backend))
			d1, d2 := l.nodes[0], l.nodes[1]
			sysctls := l.sysctls(d1)
			l.startEach()
			d1.shows("d2 has share 1; standby: d1")
			l.ownedBy(d2)
			l.isFenced(d1)

			d2.signal(syscall.SIGSTOP)
			l.isFenced(d2)
			l.run(d2.ns, "tc qdisc del dev eth0 clsact") // and nobody repairs it
			l.isFenced(d2)
			l.ownedBy(d1)
			d2.signal(syscall.SIGCONT)
			d1.shows("d2 has share 1")
			l.ownedBy(d2)

			d2.kill()
			l.ownedBy(d1)
			l.run(d2.ns, "nft flush ruleset")
			l.isFenced(d2)
			d2.start()
			l.ownedBy(d2)

			l.run(d1.ns, "tc qdisc del dev eth0 clsact")
			l.isFenced(d1)
			d2.shows("standby: d1")
			l.must(d2.tell("move", vip4, "10.9.0.2"))
			l.ownedBy(d1)
			d1.shows("single, owner d1; pinned to d1; prefer d2, d1; failback true")
			l.noStrangers()

			l.leave(d1)
			l.ownedBy(d2)
			l.leave(d2)
			l.pristine(d1, sysctls)
		})
	}
}

// An owner that wakes up without its lease finds requests in its sockets. Nobody has taken
// over, since no majority is left, so any answer is wrong.
func TestSingleIsSilentWithoutALease(t *testing.T) {
	need.Target(t, "test-modes")
	l := newModeLab(t, 2, "mode = 'single'\nprefer = ['d1']")
	l.edit("[cluster]", "[cluster]\nquorum = 'majority'\nvoters = ['d1', 'd2']")
	d1, d2 := l.nodes[0], l.nodes[1]
	answers := func() (n int) {
		l.must(in(l.host, func() error {
			found, err := lan.Probe(t.Context(), "eth0", []netip.Addr{netip.MustParseAddr(vip4), netip.MustParseAddr(vip6)}, 3*pace.lease)
			n = len(found)
			return err
		}))
		return n
	}
	l.startEach()
	l.ownedBy(d1)
	if n := answers(); n != 2 {
		t.Errorf("the owner answers for %d of 2 addresses", n)
	}
	d1.signal(syscall.SIGSTOP)
	if n := answers(); n > 0 {
		t.Errorf("%d answers while the owner hangs", n)
	}
	d2.kill()
	wake := time.AfterFunc(pace.lease, func() { d1.cmd.Process.Signal(syscall.SIGCONT) }) // while the client listens
	defer wake.Stop()
	if n := answers(); n > 0 {
		t.Errorf("%d answers from the owner that woke up", n)
	}
}

// Every director names the request as the reason for a move, whichever of them got it.
func TestSingleMoveHasItsReason(t *testing.T) {
	need.Target(t, "test-modes")
	skipShort(t)
	l := newModeLab(t, 3, "mode = 'single'\nprefer = ['d1']")
	l.startEach()
	for _, n := range l.nodes {
		n.shows("d1 has share 1; standby: d2, d3")
	}
	for i, asked := range l.nodes {
		to := l.nodes[(i+1)%len(l.nodes)].name
		l.must(asked.tell("move", "1", to))
		for _, n := range l.nodes {
			n.shows(to + " has share 1")
			n.prints("events", 0, "to "+to+": on request")
		}
	}
}

// An owner that is stopped between its lease check and its write sends that frame when it
// wakes up. The next owner corrects it, though its own announcements have long thinned out.
func TestSingleCorrectsAStaleFrame(t *testing.T) {
	need.Target(t, "test-modes")
	skipShort(t)
	l := newModeLab(t, 2, "mode = 'single'\nfailback = false")
	d1, d2 := l.nodes[0], l.nodes[1]
	d1.start()
	l.ownedBy(d1)
	d2.start()
	d1.shows("standby: d2")
	d1.signal(syscall.SIGSTOP)
	l.ownedBy(d2)
	misled := func(then func()) time.Duration {
		l.run(l.host, "ip neigh replace "+vip4+" nud stale dev eth0 lladdr "+d1.macOf("eth0"))
		start := time.Now()
		then()
		l.learns(l.host, vip4, d2.macOf("eth0"))
		return time.Since(start)
	}
	var pause time.Duration // between two announcements; it doubles
	for i := 0; i < 100 && pause < 5*time.Second; i++ {
		pause = misled(func() {})
	}
	took := misled(func() { d1.signal(syscall.SIGCONT) })
	if t.Logf("corrected after %v", took); took > pause {
		t.Error("only the next regular announcement corrected it")
	}
}

// A released witness votes, even one of 0.1.0, which knows neither mode single nor pins.
func TestSingleBesideAReleasedWitness(t *testing.T) {
	need.Target(t, "test-modes")
	skipShort(t)
	released.ForEach(t, singleBesideReleasedWitness)
}

func singleBesideReleasedWitness(t *testing.T, r released.Release) {
	old := released.Binaries(t, r).Saru
	l := newModeLab(t, 3, "mode = 'single'\nprefer = ['d1']")
	l.edit("[cluster]", "[cluster]\nquorum = 'majority'\nvoters = ['d1', 'd2', 'd3']")
	d1, d2, witness := l.nodes[0], l.nodes[1], l.nodes[2]
	conf, err := os.ReadFile(witness.conf)
	l.must(err)
	witness.editOwn(regexp.MustCompile(`(?s)\[share\].*?\n\[`).FindString(string(conf)), "role = 'witness'\n[")
	witness.startWith(nil, "sh", "-c", `shift; exec "$0" "$@"`, old)
	d1.start()
	d2.start()
	d1.shows("d1 has share 1; standby: d2")
	l.must(d1.tell("move", "1", "d2"))
	l.ownedBy(d2)
	d2.kill()
	l.ownedBy(d1)
}

// Two shares prefer different directors, and only one fails back.
func TestSingleShares(t *testing.T) {
	need.Target(t, "test-modes")
	const second = "10.9.0.101"
	l := newModeLab(t, 2, "mode = 'single'\nprefer = ['d1']")
	l.edit("[share]", "[[share]]\nid = 2\naddresses = ['"+second+"']\ninterface = 'eth0'\ntarget = 'local'\n"+
		"mode = 'single'\nprefer = ['d2', 'd9']\nfailback = false\n[[share]]")
	d1, d2 := l.nodes[0], l.nodes[1]
	d1.start()
	d1.shows("owner d1; prefer d2")
	d2.start()
	d2.shows(second + ": ready, 0 of 256")
	l.servedBy(d1, second)

	l.edit("failback = false", "failback = true")
	d1.signal(syscall.SIGHUP)
	d2.signal(syscall.SIGHUP)
	d2.shows("owner d2; prefer d2, d9 (no such member); failback true")
	l.servedBy(d2, second)
	l.ownedBy(d1)

	l.must(d2.tell("move", "2", "D1"))
	l.servedBy(d1, second)
	refused := func(status int, text string, args ...string) {
		t.Helper()
		out, err := d2.saru(append([]string{"move"}, args...)...)
		if exit, is := errors.AsType[*exec.ExitError](err); !is || exit.ExitCode() != status || !strings.Contains(out, text) {
			t.Errorf("move %v: %v, %q; want status %d and %q", args, err, out, status, text)
		}
	}
	refused(2, "use one of d1, d2", "2", "d3")
	refused(2, "no such share", "3", "d1")
	refused(2, "no such share", "d1", "1")
	refused(2, "name a share and a director", "d1")
	l.must(d2.tell("drain"))
	refused(1, "d2 is draining", "1", "d2")
	l.must(d2.tell("freeze"))
	refused(1, "saru unfreeze", "1", "d1")
}

// A firewall keeps clients from the owner. It gives the share up, and does not take it back.
func TestSingleOwnerFailsClients(t *testing.T) {
	need.Target(t, "test-modes")
	skipShort(t)
	l := newModeLab(t, 2, "mode = 'single'\nprefer = ['d1']\nprobe_ports = [80]")
	d1, d2 := l.nodes[0], l.nodes[1]
	l.startEach()
	d1.shows("d1 has share 1; standby: d2; clients are answered")
	d1.deny("")
	l.ownedBy(d2)
	d1.shows("clients get nothing through it")
	l.everywhere("clients are answered through d2", "d2", answered)
	d1.shows("standby: d1")
	d2.shows("owner d2; pinned to d2")
	l.ownedBy(d2)
}

// The mode changes as the manual says: stop all but one, restart that one, start the others.
func TestModeChanges(t *testing.T) {
	need.Target(t, "test-modes", need.CountedClock)
	skipShort(t)
	l := newModeLab(t, 2, "mode = 'flood'")
	d1, d2 := l.nodes[0], l.nodes[1]
	l.flood("on", d1, d2)
	l.start()
	stop := l.traffic()
	defer stop()
	l.servedByAll(sharedMAC.String())
	was := "flood"
	for _, mode := range []string{"single", "forward", "single", "flood"} {
		l.edit("'"+was+"'", "'"+mode+"'")
		l.leave(d2)
		d2.start() // too early
		d2.shows("another version or share configuration")
		l.leave(d2)
		mark := time.Now()
		l.leave(d1)
		d1.start()
		l.until("the first serves", l.shared(1))
		d2.start()
		switch mode {
		case "single":
			d2.shows("standby: d2")
			l.ownedBy(d1)
		case "forward":
			l.servedByAll(d1.macOf("eth0"))
		case "flood":
			l.servedByAll(sharedMAC.String())
		}
		l.report(was+" to "+mode, mark)
		was = mode
	}
	stop()
	l.neverTwice()
}

// The real servers' gateway moves with the share, on a LAN of its own.
func TestSingleNAT(t *testing.T) {
	need.IPVS(t, need.Cluster)
	need.Long(t)
	s := natSites["IPv6"]
	l, client, servers := s.build(t, 2)
	d1, d2 := l.nodes[0], l.nodes[1]
	l.edit("[share]", "[share]\nmode = 'single'\nprefer = ['d1']")
	d2.editOwn("[share]", "[share]\nbackend = 'bpf'")
	servedBy := func(n *node) {
		t.Helper()
		l.learns(client, s.vip, n.macOf("eth0"))
		for _, r := range servers {
			l.learns(r, s.gateway, n.macOf("eth1"))
		}
		if by := l.answers(client, s.network, "", s.at(s.vip, 80), 0, 0); by["r21"]+by["r22"] != 1 {
			t.Errorf("through %s: answered by %v", n.name, by)
		}
		if out := l.run(servers[0], "curl -sg -m 10 http://"+s.at(s.client, 443)+"/"); !strings.Contains(out, s.vip) {
			t.Errorf("through %s: a real server asked outside and got %q", n.name, out)
		}
	}
	l.startEach()
	d1.shows("d1 has share 1; standby: d2")
	servedBy(d1)
	l.run(d2.ns, "curl -sg -m 10 http://"+s.at(fmt.Sprintf(s.server, 21), 8080)+"/") // the standby's health checks
	l.noStrangers()
	l.run(l.sw, "ip link set d1-in down")
	d2.shows("d2 has share 1")
	servedBy(d2)
}
