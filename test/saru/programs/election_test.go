package main

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"saru/internal/daemon/control"
	"saru/internal/seal"
	"saru/test/need"
)

// newElectionLab builds two directors whose share has no address. They are in different subnets,
// and only unicast passes between them. Their scripts write each role to a file.
func newElectionLab(t *testing.T, keys string) *lab {
	l := newLab(t, 2, "")
	l.editConfig("addresses = [\"10.9.0.100\"]\ninterface = \"eth0\"\ntarget = \"local\"", "addresses = []\nmode = 'single'\nlocal = 'owner'\nprefer = ['d1', 'd2']\n"+keys)
	l.editConfig("[timing]", fmt.Sprintf("[notify]\nkeepalived = \"sh -c 'echo $2 >%s/$SARU_NODE.role'\"\n[timing]", l.dir))
	l.editConfig(`"10.9.0.3"]`, `"10.9.1.3"]`)
	d1, d2 := l.nodes[0], l.nodes[1]
	d2.editOwnConfig(`"10.9.0.3"`, `"10.9.1.3"`)
	l.must(d1.sh("ip route add default via 10.9.0.1"))
	l.must(d2.sh("ip addr flush dev eth0; ip addr add 10.9.1.3/24 dev eth0; ip route add default via 10.9.1.1"))
	l.must((&node{ns: l.switchNS}).sh(`ip link del br0; ip addr add 10.9.0.1/24 dev d1; ip addr add 10.9.1.1/24 dev d2
		ip link set d1 up; ip link set d2 up; echo 1 >/proc/sys/net/ipv4/ip_forward`))
	return l
}

// awaitRoles waits until the directors' scripts were last called with these roles.
func (l *lab) awaitRoles(want ...string) {
	l.Helper()
	l.eventually(fmt.Sprint("the roles are ", want), func() string {
		for i, n := range l.nodes {
			if b, _ := os.ReadFile(l.dir + "/" + n.name + ".role"); strings.TrimSpace(string(b)) != want[i] {
				return fmt.Sprintf("%s has %q", n.name, b)
			}
		}
		return ""
	})
}

func (l *lab) awaitRoute(n *node, want bool) {
	l.Helper()
	l.eventually(fmt.Sprint(n.name, " has the share's route: ", want), func() string {
		if routes := l.run(n.ns, "ip route"); strings.Contains(routes, "10.9.7.0/24") != want {
			return routes
		}
		return ""
	})
}

func TestShareWithoutAddressElectsOneDirector(t *testing.T) {
	t.Parallel()
	l := newElectionLab(t, "routes = ['blackhole 10.9.7.0/24']")
	d1, d2 := l.nodes[0], l.nodes[1]
	d1.checkOutput("check", 0, "no address: it only elects an owner")
	l.startEach()
	l.awaitRoles("MASTER", "BACKUP")
	d2.awaitStatusText("healthy: d1 has share 1; standby: d2")
	d2.awaitStatusText("share 1  no address; mode single, owner d1")
	if out, err := d2.saru("status", "--verbose"); err != nil || strings.Contains(out, "probes are accepted") {
		t.Errorf("saru status: %v\n%s", err, out)
	}

	l.awaitRoute(d1, true)
	l.awaitRoute(d2, false)
	l.drain(d1)
	l.awaitRoles("BACKUP", "MASTER")
	l.awaitRoute(d1, false)
	l.awaitRoute(d2, true)
	l.must(d1.command("undrain"))
	l.awaitRoles("MASTER", "BACKUP")
	d1.await(hasStandby("d2"))
	l.must(d1.command("move", "1", "d2"))
	l.awaitRoles("BACKUP", "MASTER")
	l.stopCleanly(d2)
	l.awaitRoles("MASTER", "STOP")
}

func TestDeafStandbyDoesNotDeposeElectedDirector(t *testing.T) {
	need.Native(t)
	l := newElectionLab(t, "")
	l.startEach()
	l.awaitRoles("MASTER", "BACKUP")
	// The router is asked once a second.
	time.Sleep(2 * time.Second)
	s := &badLinkSite{lab: l}
	repair := s.breakLink(l.nodes[1], "deaf")
	s.watchHealthy(l.nodes[0])
	if b, _ := os.ReadFile(l.dir + "/d2.role"); strings.Contains(string(b), "MASTER") {
		t.Error("the deaf director ran the script for MASTER")
	}
	repair()
	l.awaitRoles("MASTER", "BACKUP")
}

func TestShareWithoutAddressFollowsCarrierAndCrash(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newElectionLab(t, "interface = 'up0'")
	d1, d2 := l.nodes[0], l.nodes[1]
	const addUplink = "ip link add up0 up type veth peer name peer0; ip link set peer0 up"
	for _, n := range l.nodes {
		l.must(n.sh(addUplink))
	}
	l.startEach()
	l.awaitRoles("MASTER", "BACKUP")
	d2.await(isHealthy, isServedBy("d1"), hasStandby("d2"))
	l.checkStaysHealthy(12 * time.Second)

	l.must(d1.sh("ip link set peer0 down"))
	l.awaitRoles("FAULT", "MASTER")
	d2.awaitExit("health", 1, "interface up0 is without a carrier")
	l.must(d1.sh("ip link del up0"))
	d2.awaitExit("health", 1, "interface up0 is gone")
	l.must(d1.sh(addUplink))
	l.awaitRoles("MASTER", "BACKUP")
	d1.kill()
	l.awaitRoles("MASTER", "MASTER")
}

// syncd asks the first share's socket for the buckets of all shares.
func TestShareWithoutAddressDoesNotHideOtherSharesFromSyncd(t *testing.T) {
	t.Parallel()
	l := newLab(t, 1, "")
	l.editConfig("[share]", "[[share]]\nmode = 'single'\nlocal = 'owner'\n[[share]]\nid = 2")
	d := l.nodes[0]
	d.start()
	d.await(isHealthy, isServedBy("d1"))
	l.eventually("the share with an address is reported", func() string {
		var report json.RawMessage
		if err := control.NewClient(l.dir+"/d1.sock").Get(t.Context(), "/ownership", &report); !strings.Contains(string(report), vip4) {
			return fmt.Sprintf("%s, %v", report, err)
		}
		return ""
	})
}

// Nothing shows whether a director with another key runs the scripts, so the newcomer stays out.
func TestShareWithoutAddressKeepsDirectorWithAnotherKeyOut(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l := newElectionLab(t, "")
	d1, d2 := l.nodes[0], l.nodes[1]
	l.must(os.WriteFile(l.dir+"/key2", []byte(seal.NewKey()+"\n"), 0o600))
	d1.editOwnConfig(`/key"`, `/key2"`)
	d2.start()
	d2.await(isServedBy("d2"))
	d1.start()
	d1.await(staysOutFor("10.9.1.3"))
	// This outlasts the first turn of a director that waits beside one that does not serve.
	for end := time.Now().Add(25 * time.Second); time.Now().Before(end); time.Sleep(time.Second) {
		if b, _ := os.ReadFile(l.dir + "/d1.role"); strings.Contains(string(b), "MASTER") {
			t.Fatal("both directors run the owner's script")
		}
	}
}
