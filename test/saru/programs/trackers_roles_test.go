package main

import (
	"slices"
	"testing"

	"saru/internal/saru/api"
)

// The share has no address, so only the scripts show who owns it.
func TestOnlyAClosingTrackerGivesTheRoleFault(t *testing.T) {
	t.Parallel()
	l := newElectionLab(t, "")
	d1, d2 := l.nodes[0], l.nodes[1]
	for _, n := range l.nodes {
		n.appendTrackerConfig(`[[track]]
name = "weak"
file = "DIR/NODE.weak"
interval = "100ms"
timeout = "1m"
[[track]]
name = "away"
file = "DIR/NODE.away"
interval = "100ms"
timeout = "1m"
effect = "close"`)
	}
	l.startEach()
	l.awaitRoles("MASTER", "BACKUP")
	d1.writeTrackedFile(".weak", "1")
	l.awaitRoles("BACKUP", "MASTER")
	// The state of d1 is "degraded" throughout the next two steps.
	d1.writeTrackedFile(".away", "1")
	l.awaitRoles("FAULT", "MASTER")
	d1.writeTrackedFile(".away", "0")
	l.awaitRoles("BACKUP", "MASTER")

	d2.writeTrackedFile(".weak", "1")
	l.awaitRoles("MASTER", "BACKUP")

	l.drain(d2)
	d2.writeTrackedFile(".away", "1")
	l.awaitRoles("MASTER", "FAULT")
	d2.writeTrackedFile(".away", "0")
	l.awaitRoles("MASTER", "BACKUP")
}

func TestDirectorThatStartsWithoutCarrierHasTheRoleFault(t *testing.T) {
	t.Parallel()
	l := newElectionLab(t, "interface = 'up0'")
	d1, d2 := l.nodes[0], l.nodes[1]
	for _, n := range l.nodes {
		l.must(n.sh("ip link add up0 up type veth peer name peer0"))
	}
	l.must(d2.sh("ip link set peer0 up"))
	l.startEach()
	l.awaitRoles("FAULT", "MASTER")
	l.must(d1.sh("ip link set peer0 up"))
	l.awaitRoles("MASTER", "BACKUP")
	l.must(d2.sh("ip link set peer0 down"))
	l.awaitRoles("MASTER", "FAULT")
}

func TestTrackerRunsAsItsUserAndMovesOnlyItsShare(t *testing.T) {
	t.Parallel()
	l := newLab(t, 2, "")
	const single = "mode = 'single'\nprefer = ['d1']\n"
	l.editConfig("[share]", "[[share]]\nid = 2\naddresses = ['10.9.0.101']\ninterface = 'eth0'\ntarget = 'local'\n"+single+"[[share]]\n"+single)
	d1, d2 := l.nodes[0], l.nodes[1]
	// Only root may read the file, so the same command passes for share 1 and fails for share 2.
	d1.writeTrackedFile(".private", "")
	d1.appendTrackerConfig(`[[track]]
name = "root"
command = "cat DIR/NODE.private"
timeout = "1m"
[[track]]
name = "nobody"
command = "cat DIR/NODE.private"
user = "nobody"
timeout = "1m"
shares = [2]`)
	l.startEach()
	d1.awaitStatusText("tracker nobody is failing: cat exits with status 1")
	d1.await(hasTracker("root", api.TrackerPassing))
	d2.await(isServedBy("d1"))
	d2.await(inShare(2, func(s *api.ShareSummary) bool {
		return s.Share.Owner == "d2" && s.Share.Interface == "eth0" && slices.Equal(s.Share.VIPs, []string{"10.9.0.101"})
	}))
	d2.awaitHealth(1, hasProblem("tracker", "d1"))
}
