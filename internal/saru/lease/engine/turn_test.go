package engine

import (
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/rawsys"
	"saru/internal/saru/lease/transport"
	"saru/membership"
	"saru/partition"
)

// After a start, a stall or a step of the wall clock, the second tick is in phase again.
// No gap on the way is longer than an interval: peers would count it as a delay.
func TestTicksAlignWithWallClock(t *testing.T) {
	for _, interval := range []time.Duration{15 * time.Millisecond, 50 * time.Millisecond, 10 * time.Second / 6} {
		for offset := -interval; offset <= interval; offset += interval / 20 {
			now := time.Unix(0, 0).Add(offset)
			for range 2 {
				gap := timeUntilNextTick(now, interval)
				if gap < interval/2 || gap > interval {
					t.Fatalf("interval %v, offset %v: a gap of %v", interval, offset, gap)
				}
				now = now.Add(gap)
			}
			if !now.Truncate(interval).Equal(now) {
				t.Errorf("interval %v, offset %v: a tick at %v", interval, offset, now)
			}
		}
	}
}

// A director whose machine was suspended closes its share at once, and joins again.
func TestDirectorClosesShareAfterSuspend(t *testing.T) {
	p := newEnginePair(t)
	p.awaitServing(t)
	e := p.engines[0]
	var slept time.Duration
	e.suspendClock = rawsys.SuspendClock{ReadClock: func(clock int32) time.Duration {
		if clock == unix.CLOCK_BOOTTIME {
			return slept
		}
		return 0
	}}
	p.exchangeHeartbeats()
	if s := e.core.Snapshot(e.now()); s.Open.Empty() {
		t.Fatalf("it serves nothing: %+v", s)
	}
	slept = time.Minute
	e.nextTickAt = 0
	e.takeTurn()
	if s := e.core.Snapshot(e.now()); s.Open != (partition.Set{}) || s.State == membership.Ready {
		t.Errorf("after a suspension it is %v and has %v open", s.State, s.Open)
	}
}

// A stallingFilter calls onArm before its next Arm, as if the engine had stalled there.
type stallingFilter struct {
	Filter
	onArm func()
}

func (f *stallingFilter) Arm(n uint64) error {
	if stall := f.onArm; stall != nil {
		f.onArm = nil
		stall()
	}
	return f.Filter.Arm(n)
}

// The timers may renew the lease for a heartbeat that nobody need answer. So they must know all that
// arrived before that heartbeat was sent (rule H3), also if a message has caused it.
func TestTurnReadsSocketsAfterItsLastHeartbeat(t *testing.T) {
	p := newEnginePair(t)
	p.awaitServing(t)
	e, peer := p.engines[0], p.engines[1]
	p.exchangeHeartbeats()
	filter := &stallingFilter{Filter: e.filter, onArm: func() {
		peer.core.Tick(peer.now())
		peer.performActions()
	}}
	e.filter = filter
	// This director takes the freeze over, and announces it at once.
	peer.core.Freeze(peer.now(), true)
	peer.performActions()
	e.takeTurn()
	if filter.onArm != nil {
		t.Fatal("the turn has sent no heartbeat")
	}
	e.heartbeatPaths[0].ReadWaiting(&e.batch, func(transport.Datagram) {
		t.Error("the turn has not read a message that arrived before its heartbeat was sent")
	})
}

// The simulation in package membership proves handovers safe for frames that reach two directors
// up to 9 ms apart (rule S4). It has its own configuration, so it cannot notice a shorter wait here.
func TestTakerWaitsLongerThanSimulatedSkewOfFrames(t *testing.T) {
	const simulatedSkew = 9 * time.Millisecond
	if wait := newEnginePair(t).engines[0].coreConfig.Settle; wait <= simulatedSkew {
		t.Errorf("a released bucket opens after %v, want more than %v", wait, simulatedSkew)
	}
}

func TestRejoinAdoptsNewPlanHashAndKeepsWeightAndMACs(t *testing.T) {
	e := newEnginePair(t).engines[0]
	was := e.coreConfig
	e.core.SetWeight(e.now(), 70)
	macs := membership.MACs{Clients: [6]byte{2, 1}}
	e.core.SetMACs(macs)
	e.replaceCore(e.now(), was.Shape+1, 0)
	if got := e.core.Snapshot(e.now()).Members[0].MACs; got != macs {
		t.Errorf("the heartbeats announce %v, want %v", got, macs)
	}
	if is := e.coreConfig; is.Shape != was.Shape+1 || is.Incarnation == was.Incarnation || is.Weight != 70 {
		t.Errorf("after the restart: %+v; before: %+v", is, was)
	}
}

func TestLogEventCopiesFieldsOfProtocolEvent(t *testing.T) {
	var moved partition.Set
	moved.Add(3)
	got := toLogEvent(&membership.Event{
		Kind: membership.Moved, From: "d1", To: "d2", Why: "d1 drains", Buckets: moved, Epoch: membership.Epoch{Term: 2, Counter: 5},
	}, "")
	if got.Kind != "moved" || got.FromNode != "d1" || got.ToNode != "d2" || got.Reason != "d1 drains" ||
		got.Buckets != "3" || got.BucketCount != 1 || got.Epoch != "2.5" || !strings.Contains(got.Text, "from d1 to d2: d1 drains") {
		t.Errorf("%+v", got)
	}
}

// performAndEraseActions is like performActions, but erases the actions before it answers them.
func performAndEraseActions(e *Engine) {
	actions := e.core.Actions()
	for i := range actions {
		switch a := &actions[i]; a.Kind {
		case membership.Send:
			e.send(a.To, a.Message, a.IsOnePath)
		case membership.Apply:
			e.requestBucketChange(a)
		case membership.Barrier:
			e.requestBarrier(a)
		}
	}
	clear(actions)
	answers := e.pendingCoreCalls
	e.pendingCoreCalls = nil
	for _, answer := range answers {
		answer(e.now())
		performAndEraseActions(e)
	}
}

// An engine without syncd and applier answers actions itself. The core reuses the memory of the
// actions, so one answer may overwrite the action that the next one is for.
func TestAnswersOutliveTheirActions(t *testing.T) {
	p := newEnginePair(t)
	p.awaitServing(t)
	taker, giver := p.engines[0], p.engines[1]
	path := taker.heartbeatPaths[0]
	giver.core.Leave(giver.now())
	giver.performActions()
	for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(20 * time.Millisecond) {
		giver.nextTickAt = 0
		giver.takeTurn()
		path.ReadWaiting(&taker.batch, func(d transport.Datagram) {
			taker.receive(path, d)
			performAndEraseActions(taker)
		})
		taker.core.Tick(taker.now())
		performAndEraseActions(taker)
		s := taker.core.Snapshot(taker.now())
		if s.Stats.BarrierTimeouts != 0 || s.Stats.ApplyFailures != 0 || time.Now().After(deadline) {
			t.Fatalf("%d barriers timed out, %d changes failed, and %v are open", s.Stats.BarrierTimeouts, s.Stats.ApplyFailures, s.Open)
		}
		if s.Open.Len() == taker.coreConfig.Buckets {
			return
		}
	}
}
