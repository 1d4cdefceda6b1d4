package membership

import (
	"testing"
	"time"
)

// measureOnePathFraction runs the world for d, and returns which part of the messages took one path.
func (w *world) measureOnePathFraction(t *testing.T, d time.Duration) float64 {
	t.Helper()
	w.paths.onePathSends, w.paths.allPathsSends = 0, 0
	w.settle(t, d)
	return float64(w.paths.onePathSends) / float64(w.paths.onePathSends+w.paths.allPathsSends)
}

func TestSteadyClusterSendsOnOnePath(t *testing.T) {
	for name, f := range map[string]faults{
		"flood": {router: true}, "ticks in step": {syncedTicks: true}, "single": {single: true}, "short leases": {adaptive: true},
		"no frames": {noFrames: true}, "a witness": {majority: true, witnesses: 1}, "an own network": {splitLAN: true},
	} {
		w := newWorld(1, 3, f)
		w.settle(t, 10*time.Second)
		if got := w.measureOnePathFraction(t, 4*time.Second); got < 0.95 || got == 1 {
			t.Errorf("%s: %.3f of the messages take one path, want all but a heartbeat a second", name, got)
		}
	}
}

// The due steps are taken at the tick and at the last ack, and at times for a heartbeat after that.
func TestSteadyNodeNeedsFewStepsAndNoWake(t *testing.T) {
	const directors, ticks = 8, 100
	for _, f := range []faults{{}, {syncedTicks: true}} {
		w := newWorld(1, directors, f)
		w.settle(t, 10*time.Second)
		before := w.nodes[0].core.StepCount()
		w.paths.wakes = 0
		w.settle(t, ticks*simInterval)
		if steps := w.nodes[0].core.StepCount() - before; steps > 3*ticks || w.paths.wakes > 0 {
			t.Errorf("ticks in step %v: %d steps and %d wakes in %d ticks", f.syncedTicks, steps, w.paths.wakes, ticks)
		}
	}
}

// A tick may fall between the datagram and the frame of a peer's heartbeat.
func TestFaultlessClusterStaysSteady(t *testing.T) {
	for seed := range uint64(3) {
		w := newWorld(seed, 8, faults{plannedOnly: true, syncedTicks: true})
		w.settle(t, 10*time.Second)
		calmSince := w.now
		w.settle(t, 20*time.Second)
		for _, n := range w.nodes {
			if at := trueDuration(n.core.paths.lastDoubtAt, n.clockRate); at > calmSince {
				t.Errorf("seed %d: %s had a doubt at %v", seed, n.name, at)
			}
		}
	}
}

// Where the frames never arrive, the one path is the datagrams.
func TestSteadyClusterSendsOnOnePathWhereFramesDoNotFlood(t *testing.T) {
	w := newWorld(1, 3, faults{})
	for a := range w.nodes {
		for b := range w.nodes {
			w.cut[1][a][b] = true
		}
	}
	w.settle(t, 6*time.Second)
	w.paths.maxHeartbeatGap = simInterval * 11 / 10
	if got := w.measureOnePathFraction(t, 4*time.Second); got < 0.95 {
		t.Errorf("%.3f of the messages take one path", got)
	}
}

func TestAttemptsWithDeadPathBecomeRare(t *testing.T) {
	w := newWorld(1, 3, faults{noFrames: true})
	w.blocksUnicast = true
	w.settle(t, 4*time.Second)
	w.paths.maxHeartbeatGap = simInterval * 3 / 2
	w.settle(t, maxSteadyDelay)
	if got := w.measureOnePathFraction(t, maxSteadyDelay); got == 0 || got > 0.002 {
		t.Errorf("%.4f of the messages take one path, want those of an attempt or two", got)
	}
}

// Stalls are no fault of the path, so they must not lengthen the wait for the next attempt.
func TestOnePathReturnsSoonAfterRepeatedStalls(t *testing.T) {
	w := newWorld(1, 3, faults{})
	w.settle(t, 6*time.Second)
	for range 10 {
		w.nodes[0].stalledUntil = w.now + simInterval*3/2
		if got := w.measureOnePathFraction(t, minSteadyDelay*3/2); got < 0.1 {
			t.Fatalf("%.3f of the messages take one path", got)
		}
	}
}

func TestChangeAtOneNodeRestoresAllPathsEverywhere(t *testing.T) {
	w := newWorld(1, 3, faults{})
	w.settle(t, 6*time.Second)
	w.nodes[0].call(func(c *Core, now time.Duration) { c.Freeze(now, true) })
	w.run(w.now + time.Millisecond)
	if got := w.measureOnePathFraction(t, minSteadyDelay); got != 0 {
		t.Errorf("after a change %.3f of the messages take one path", got)
	}
}

func TestMasterActsAtOnceOnNewWeightOfSteadyPeer(t *testing.T) {
	w := newWorld(1, 3, faults{})
	w.settle(t, 10*time.Second)
	for _, n := range w.nodes {
		if n.core.IsMaster() {
			continue
		}
		before, _ := n.core.currentEpoch()
		n.core.SetWeight(n.localTime(), 50)
		w.run(n.nextTickAt + 2*time.Millisecond)
		if after, _ := n.core.currentEpoch(); after == before {
			t.Errorf("no assignment follows the heartbeat with the new weight of %s", n.name)
		}
		w.settle(t, 10*time.Second)
	}
}

// A dead director may be behind a split, which may heal on any path. One that has left is not.
func TestOnlySilentPeerKeepsAllPathsInUse(t *testing.T) {
	w := newWorld(1, 4, faults{})
	w.settle(t, 6*time.Second)
	w.nodes[3].call((*Core).Leave)
	w.settle(t, 8*time.Second)
	w.nodes[3].kill()
	w.settle(t, 3*time.Second)
	if got := w.measureOnePathFraction(t, 2*time.Second); got < 0.9 {
		t.Errorf("after a leave %.3f of the messages take one path", got)
	}
	w.nodes[2].kill()
	w.run(w.now + simInterval*3/2)
	if got := w.measureOnePathFraction(t, 4*time.Second); got != 0 {
		t.Errorf("after a death %.3f of the messages take one path", got)
	}
}
