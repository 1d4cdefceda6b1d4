package peer

import (
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/syncproto/peer/peertest"
)

// Gaps that keep coming do not put off the request for what is missing already.
func TestRequestsAreNotPutOff(t *testing.T) {
	start := time.Now()
	p := &peerState{}
	for i := range 4 {
		p.noteGap(1, start.Add(time.Duration(i)*missingWait/2))
	}
	if due := p.missingAt.Sub(start); due != missingWait {
		t.Errorf("what is missing is asked for after %v, want %v", due, missingWait)
	}
	// One that was asked for in vain may wait for long, and not what is new.
	p.missingAt = start.Add(missingMax)
	p.noteGap(1, start.Add(missingWait))
	if due := p.missingAt.Sub(start); due != 2*missingWait {
		t.Errorf("what is missing since %v is asked for after %v, want %v", missingWait, due, 2*missingWait)
	}
}

// A pull under way when gaps are given up, or one that is to be gone on with,
// may have passed what they told; one that begins after that has not.
func TestPullLacksWhatWasGivenUp(t *testing.T) {
	for name, c := range map[string]struct {
		p    peerState
		want bool
	}{
		"no pull":                     {peerState{}, false},
		"a pull under way":            {peerState{pull: peerPull{state: pullRunning}}, true},
		"a pull that broke":           {peerState{pull: peerPull{progress: pullProgress{mark: []byte{1}}}}, true},
		"a pull that is to begin yet": {peerState{pull: peerPull{state: pullDue}}, false},
	} {
		p := c.p
		for i := range uint64(maxSpans + 1) {
			if p.pull.partial {
				t.Fatalf("%s: lacks something after %d gaps", name, i)
			}
			p.gaps.heard(2*i + 1)
			p.noteGap(1, time.Now())
		}
		if !p.pull.due() || p.pull.partial != c.want || len(p.gaps.spans) != 0 {
			t.Errorf("%s: pull wanted %v, lacking %v, %d gaps; want a pull, %v and none", name, p.pull.due(), p.pull.partial, len(p.gaps.spans), c.want)
		}
	}
}

// A joiner has not pulled what a peer holds by a pull that lacks something: it
// pulls once more.
func TestPullThatLacksIsDoneAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		kr := keys(t, keyA)
		network := peertest.New(1)
		a, _ := session(t, kr, "d1", network.Node(1))
		b, _ := session(t, kr, "d2", network.Node(2))
		a.SetSynced(true)
		network.SetStreamDelay(200 * time.Millisecond)
		runAll(t, a, b)
		of := func() (p peerState) {
			time.Sleep(time.Millisecond)
			b.mu.Lock()
			defer b.mu.Unlock()
			if q := b.peers[a.self]; q != nil {
				p = *q
			}
			return p
		}
		for of().pull.state != pullRunning {
		}
		b.mu.Lock()
		b.peers[a.self].pull.partial = true
		b.mu.Unlock()
		for of().pull.endedAt.IsZero() {
		}
		if p := of(); p.pull.done || !p.pull.running() {
			t.Errorf("after a pull that lacks something: pulled %v, another under way %v", p.pull.done, p.pull.running())
		}
		for range 10_000 {
			if of().pull.done {
				return
			}
		}
		t.Error("never pulled whole")
	})
}

// A difference that comes after the tables had agreed again does not wait as
// long as the repairs before had come to wait.
func TestRepairsOfANewDifferenceAreSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := session(t, keys(t, keyA), "d1", peertest.New(1).Node(1))
		p := &peerState{repair: peerRepair{backoff: repairMax, notBefore: time.Now().Add(repairMax)}, unequal: unequalEnough}
		s.peers[conntable.NodeIDOf("d2")] = p
		p.digests.set(1, 7)
		s.mu.Lock()
		s.digests.set(1, 7)
		s.compareLocked(p)
		s.mu.Unlock()
		if p.equal == nil || !*p.equal || p.unequal != 0 {
			t.Fatalf("tables of one digest differ: %+v", p)
		}
		if wait := time.Until(p.repair.notBefore); wait > repairAgain || p.repair.backoff != 0 {
			t.Errorf("the next repair waits for %v, and the one after it %v; want at most %v, as the first one", wait, p.repair.backoff, repairAgain)
		}
	})
}
