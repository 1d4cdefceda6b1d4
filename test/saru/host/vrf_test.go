package main

import (
	"fmt"
	"os"
	"syscall"
	"testing"

	"saru/test/need"
)

const (
	moveLocalRuleBehindVRFs = "for f in -4 -6; do ip $f rule add pref 32765 table local; ip $f rule del pref 0; done"
	moveLocalRuleToFront    = "for f in -4 -6; do ip $f rule add pref 0 table local; ip $f rule del pref 32765; done"
)

// newVRFLab builds a pair in mode single whose eth0 is in the VRF blue. The cluster has a cable of
// its own, outside of the VRF.
func newVRFLab(t *testing.T, keys string) *modeLab {
	need.Kernel(t, need.Cluster)
	need.LinkType(t, "vrf")
	l := newModeLab(t, 2, "mode = \"single\"\nprefer = [\"d1\"]\n"+keys)
	d1, d2 := l.nodes[0], l.nodes[1]
	l.run(d1.ns, fmt.Sprintf("ip link add cluster type veth peer name cluster netns /proc/%d/fd/%d", os.Getpid(), int(d2.ns)))
	for i, n := range l.nodes {
		l.run(n.ns, "ip link add blue up type vrf table 20")
		l.must(n.sh(fmt.Sprintf("ip link set cluster up && ip addr add 10.9.1.%d/24 dev cluster && ip link set eth0 master blue && "+
			"ip addr replace 2001:db8:9::%[1]d/64 dev eth0 nodad && sysctl -qw net.ipv4.tcp_l3mdev_accept=1", i+2)))
		n.editOwnConfig(fmt.Sprintf("bind = %q", n.addr), fmt.Sprintf(`bind = "10.9.1.%d"`, i+2))
	}
	l.editConfig(`join = ["10.9.0.2", "10.9.0.3"]`, `join = ["10.9.1.2", "10.9.1.3"]`)
	return l
}

// With the kernel's default order of rules, addresses on lo serve a VRF too. With the usual
// order for VRFs they do not: a running director gives its share away, and a start is refused.
func TestVRFThatHidesLoIsRefused(t *testing.T) {
	l := newVRFLab(t, "")
	d1, d2 := l.nodes[0], l.nodes[1]
	d1.start()
	l.checkOwner(d1)
	d2.start()
	d2.await(hasStandby("d2"))

	l.must(d1.sh(moveLocalRuleBehindVRFs))
	d1.awaitLANFault("eth0 is in the VRF blue")
	l.checkOwner(d2)
	d1.signal(syscall.SIGTERM)
	d1.wait()
	const refusal = `eth0 is in the VRF blue.*share.local = "owner"`
	d1.checkOutput("check", 2, refusal)
	d1.checkOutput("run", 2, refusal)

	l.must(d1.sh(moveLocalRuleToFront))
	d1.start()
	l.checkOwner(d1)
}

func TestOwnerServesInVRF(t *testing.T) {
	l := newVRFLab(t, `local = "owner"`)
	d1, d2 := l.nodes[0], l.nodes[1]
	for _, n := range l.nodes {
		l.must(n.sh(moveLocalRuleBehindVRFs))
	}
	d1.start()
	l.checkOwner(d1)
	d2.start()
	d2.await(hasStandby("d2"))
	d1.awaitExit("health", 0, "")
	l.stopCleanly(d1)
	l.checkOwner(d2)
	d2.await(isServedBy("d2"))
}
