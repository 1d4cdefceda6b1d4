package proberules

import (
	"testing"
	"time"
)

// This file simulates sites whose programs do not start the server.

// Each director has listened as a standby, so it needs a listener beside an owner that seems to work.
// That must not make it forget that its programs were just tried.
func TestPausesDoubleWhileProgramsStartNoServer(t *testing.T) {
	for _, programs := range []programKind{roleScript, otherResource} {
		w := newOwnerWorld(ownerSite{directors: 2, failback: true, programs: programs}, nil)
		w.do("drain", w.all[0])
		w.run(10 * time.Second)
		w.do("restart", w.all[1])
		w.do("drain", w.all[1])
		w.do("undrain", w.all[0])
		w.run(10 * time.Second)
		w.do("undrain", w.all[1])
		w.run(10 * time.Second)

		w.owners = nil
		w.do("kill-server", w.all[0])
		w.do("kill-server", w.all[1])
		w.run(10 * time.Minute)
		// The pauses are 15 s, 30 s, one, two and four minutes, and each director is tried before each.
		if moves := len(w.owners); moves < 4 || moves > 12 {
			t.Errorf("the share moves %d times in ten minutes, want 4 to 12\n%v", moves, w)
		}
		w.do("start-server", w.all[1])
		if unserved := w.run(time.Minute); unserved > time.Second {
			t.Errorf("clients get nothing for %v after a server's start\n%v", unserved, w)
		}
	}
}

// The others listen as standbys, but have failed behind their firewalls. When their turn comes during
// d1's try, that must not end the try before d1's program has started the server.
func TestFailedStandbyThatListensCutsNoTryShort(t *testing.T) {
	const outage = 4 * time.Minute
	for _, programs := range []programKind{roleScript, otherResource} {
		w := newOwnerWorld(ownerSite{directors: 3, failback: true, programs: programs}, nil)
		d1 := w.all[0]
		w.run(15 * time.Second)
		w.do("kill-server", d1)
		w.do("block", w.all[1])
		w.do("block", w.all[2])
		w.run(outage)

		// From now on d1's program works, and takes a second.
		for end := w.now + outage; w.now < end; w.step() {
			if d1.ownsSince != 0 && w.now-d1.ownsSince == time.Second {
				w.do("start-server", d1)
			}
		}
		if !w.areClientsServed() {
			t.Errorf("clients still get nothing after %v\n%v", outage, w)
		}
	}
}

// Nobody probes the last director, so it stays unproven after its repair.
func TestRebootWithoutServerLeavesShareAtUnprovenOwner(t *testing.T) {
	for _, programs := range []programKind{roleScript, otherResource} {
		w := newOwnerWorld(ownerSite{directors: 2, failback: true, programs: programs}, nil)
		d1, d2 := w.all[0], w.all[1]
		w.run(15 * time.Second)
		w.do("block", d2)
		w.do("kill-server", d1)
		w.run(12 * time.Second)
		w.do("stop", d1)
		w.do("unblock", d2)
		w.run(10 * time.Minute)
		if !w.areClientsServed() || d2.state != OwnerUnproven {
			t.Fatalf("d2 is not an unproven owner that serves\n%v", w)
		}
		w.do("boot-without-server", d1)
		if unserved := w.run(5 * time.Minute); unserved > 0 {
			t.Errorf("clients get nothing for %v\n%v", unserved, w)
		}
	}
}

// Only d3 has listened as a standby, and it has failed once since then.
func TestRebootWithoutServerBesideUnprovenStandby(t *testing.T) {
	for _, programs := range []programKind{roleScript, otherResource} {
		w := newOwnerWorld(ownerSite{directors: 3, failback: true, programs: programs}, nil)
		d1, d2, d3 := w.all[0], w.all[1], w.all[2]
		w.do("stop", d1)
		w.run(15 * time.Second)
		w.do("block", d3)
		w.do("move", d3)
		w.run(20 * time.Second)
		w.do("unblock", d3)
		if programs == otherResource {
			w.do("restart", d2)
		}
		w.run(10 * time.Minute)
		if !w.areClientsServed() || w.owner != d2 || d3.state != OwnerUnproven {
			t.Fatalf("d2 does not serve beside an unproven d3\n%v", w)
		}
		w.do("boot-without-server", d1)
		if unserved := w.run(5 * time.Minute); unserved > 0 {
			t.Errorf("clients get nothing for %v\n%v", unserved, w)
		}
	}
}

// d1's server stays dead. d2's firewall is repaired while d2 is the failed owner.
func TestOwnerThatRecoversKeepsShareAgainstDeadServer(t *testing.T) {
	for _, programs := range []programKind{roleScript, otherResource} {
		repairs := 0
		for outage := 20 * time.Second; outage < 150*time.Second; outage += 10 * time.Second {
			w := newOwnerWorld(ownerSite{directors: 2, failback: true, programs: programs}, nil)
			d1, d2 := w.all[0], w.all[1]
			w.run(15 * time.Second)
			w.do("block", d2)
			w.do("kill-server", d1)
			w.run(outage)
			w.do("unblock", d2)
			for end := w.now + 10*time.Second; w.now < end && w.owner == d2 && d2.state == OwnerFailed; {
				w.step()
			}
			if w.owner != d2 || d2.state != OwnerFit {
				// It was d1's turn.
				continue
			}
			repairs++
			if unserved := w.run(2 * time.Minute); unserved > 0 {
				t.Errorf("after an outage of %v and the repair, clients get nothing for %v\n%v", outage, unserved, w)
			}
		}
		if repairs == 0 {
			t.Error("d2 was never repaired as the owner")
		}
	}
}

// d1 and d2 have listened as standbys and then run their scripts, so each one's past keeps the other out.
func TestStatesSettleWhileTwoFormerOwnersLackServers(t *testing.T) {
	w := newOwnerWorld(ownerSite{directors: 3, failback: true, programs: roleScript}, nil)
	d1, d2, d3 := w.all[0], w.all[1], w.all[2]
	w.run(15 * time.Second)
	w.do("move", d2)
	w.run(10 * time.Second)
	w.do("restart", d1)
	w.run(10 * time.Second)
	w.do("move", d1)
	w.run(10 * time.Second)
	w.do("move", d3)
	w.run(10 * time.Second)
	w.do("kill-server", d1)
	w.do("kill-server", d2)
	w.run(10 * time.Second)
	w.do("block", d3)
	changes := 0
	for range 5 * time.Minute / ownerSimStep {
		before := d2.state
		if w.step(); d2.state != before {
			changes++
		}
	}
	if changes > 40 {
		t.Errorf("d2's state changes %d times in five minutes\n%v", changes, w)
	}
}

// d1's server is dead. d3 listens and would serve, but has failed once. d2 is drained or stops, and
// nobody has the share for a moment.
func TestHandoverLetsNoDeadServerIn(t *testing.T) {
	for _, programs := range []programKind{roleScript, otherResource} {
		for _, action := range []string{"drain", "stop"} {
			w := newOwnerWorld(ownerSite{directors: 3, failback: true, programs: programs}, nil)
			d1, d2, d3 := w.all[0], w.all[1], w.all[2]
			w.do("stop", d1)
			w.run(15 * time.Second)
			w.do("block", d3)
			w.do("move", d3)
			w.run(20 * time.Second)
			w.do("unblock", d3)
			w.run(2 * time.Minute)
			w.do("boot-without-server", d1)
			w.run(time.Minute)
			if w.owner != d2 || d3.state != OwnerUnproven || d1.state != OwnerServerDown {
				t.Fatalf("d2 does not serve beside an unproven d3 and a d1 that is down\n%v", w)
			}
			w.handoverTime = ownerSimStep
			w.do(action, d2)
			if unserved := w.run(time.Minute); unserved > time.Second {
				t.Errorf("%s: clients get nothing for %v\n%v", action, unserved, w)
			}
		}
	}
}

func TestServersThatStopTogetherMoveNothingAtFirst(t *testing.T) {
	w := newOwnerWorld(ownerSite{directors: 2, failback: true, programs: roleScript}, nil)
	d1, d2 := w.all[0], w.all[1]
	w.do("start-server", d2)
	w.run(time.Minute)
	w.do("kill-server", d1)
	w.do("kill-server", d2)
	for end := w.now + 10*time.Second; w.now < end; w.step() {
		if w.owner != d1 {
			t.Fatalf("the share went to a director without a server\n%v", w)
		}
	}
	w.run(20 * time.Second)
	if w.owner != d2 {
		t.Errorf("the standby's script was not tried\n%v", w)
	}
}

// d1's script has failed to start its server. d2's script starts d2's.
func TestFailedProgramsTakeNoShareFromServingOwner(t *testing.T) {
	for _, programs := range []programKind{roleScript, otherResource} {
		w := newOwnerWorld(ownerSite{directors: 2, failback: true, programs: programs}, nil)
		d1, d2 := w.all[0], w.all[1]
		w.do("drain", d1)
		w.run(10 * time.Second)
		w.do("undrain", d1)
		w.run(20 * time.Second)
		w.do("kill-server", d2)
		w.do("restart", d2)
		w.run(20 * time.Second)
		w.do("kill-server", d1)
		for end := w.now + time.Minute; w.owner != d2 && w.now < end; {
			w.step()
		}
		w.run(time.Second)
		w.do("start-server", d2)
		if unserved := w.run(5 * time.Minute); unserved > 0 {
			t.Errorf("clients get nothing for %v\n%v", unserved, w)
		}
	}
}
