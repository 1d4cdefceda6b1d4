package peer

import (
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/internal/seal"
	"saru/syncproto/peer/peertest"
)

// New gaps do not postpone the NACK for earlier ones.
func TestNewGapsDoNotPostponeNACK(t *testing.T) {
	start := time.Now()
	p := &peerState{}
	for i := range 4 {
		p.noteGap(1, start.Add(time.Duration(i)*firstNACKDelay/2))
	}
	if due := p.nextNACKAt.Sub(start); due != firstNACKDelay {
		t.Errorf("what is missing is asked for after %v, want %v", due, firstNACKDelay)
	}
	// After unanswered NACKs the backoff is long, but a new gap must not wait for it.
	p.nextNACKAt = start.Add(maxNACKInterval)
	p.noteGap(1, start.Add(firstNACKDelay))
	if due := p.nextNACKAt.Sub(start); due != 2*firstNACKDelay {
		t.Errorf("what is missing since %v is asked for after %v, want %v", firstNACKDelay, due, 2*firstNACKDelay)
	}
}

// A pull that runs or will be resumed when gaps are abandoned may already have passed their
// records. A pull that begins later has not.
func TestDatagramsGivenUpDuringPullRequireAnotherPull(t *testing.T) {
	for name, c := range map[string]struct {
		p    peerState
		want bool
	}{
		"no pull":                     {peerState{}, false},
		"a pull under way":            {peerState{pull: peerPull{state: pullRunning}}, true},
		"a pull that broke":           {peerState{pull: peerPull{progress: pullProgress{resumeCursor: []byte{1}}}}, true},
		"a pull that is to begin yet": {peerState{pull: peerPull{state: pullDue}}, false},
	} {
		p := c.p
		for i := range uint64(maxGapsPerPeer + 1) {
			if p.pull.isPartial {
				t.Fatalf("%s: lacks something after %d gaps", name, i)
			}
			p.gaps.noteReceived(2*i + 1)
			p.noteGap(1, time.Now())
		}
		if !p.pull.isDue() || p.pull.isPartial != c.want || len(p.gaps.missing) != 0 {
			t.Errorf("%s: pull wanted %v, lacking %v, %d gaps; want a pull, %v and none", name, p.pull.isDue(), p.pull.isPartial, len(p.gaps.missing), c.want)
		}
	}
}

// A partial pull does not count as done, so the joiner pulls again.
func TestPartialPullIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		kr := parseKeys(t, keyA)
		network := peertest.New(1)
		a, _ := newTestSession(t, kr, "d1", network.Node(1))
		b, _ := newTestSession(t, kr, "d2", network.Node(2))
		a.SetSynced(true)
		network.SetStreamDelay(200 * time.Millisecond)
		runAll(t, a, b)
		of := func() (p peerState) {
			time.Sleep(time.Millisecond)
			b.mu.Lock()
			defer b.mu.Unlock()
			if q := b.peers[a.ownID]; q != nil {
				p = *q
			}
			return p
		}
		for of().pull.state != pullRunning {
		}
		b.mu.Lock()
		b.peers[a.ownID].pull.isPartial = true
		b.mu.Unlock()
		for of().pull.lastSuccessAt.IsZero() {
		}
		if p := of(); p.pull.done || !p.pull.isRunning() {
			t.Errorf("after a pull that lacks something: pulled %v, another under way %v", p.pull.done, p.pull.isRunning())
		}
		for range 10_000 {
			if of().pull.done {
				return
			}
		}
		t.Error("never pulled whole")
	})
}

// Equal digests reset the backoff, so that a later difference is repaired soon.
func TestEqualDigestsResetRepairBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newTestSession(t, parseKeys(t, keyA), "d1", peertest.New(1).Node(1))
		p := &peerState{repair: peerRepair{backoff: maxRepairInterval, notBefore: time.Now().Add(maxRepairInterval)}, digestMismatches: mismatchesBeforeRepair}
		s.peers[conntable.NodeIDOf("d2")] = p
		p.digests.set(1, 7)
		s.mu.Lock()
		s.ownDigestSums.set(1, 7)
		s.compareDigestsLocked(p)
		s.mu.Unlock()
		if p.digestsEqual == nil || !*p.digestsEqual || p.digestMismatches != 0 {
			t.Fatalf("tables of one digest differ: %+v", p)
		}
		if wait := time.Until(p.repair.notBefore); wait > minRepairInterval || p.repair.backoff != 0 {
			t.Errorf("the next repair waits for %v, and the one after it %v; want at most %v, as the first one", wait, p.repair.backoff, minRepairInterval)
		}
	})
}

// A synced node does not pull from a restarted peer that offers to announce its found entries.
// It pulls from a peer that makes no such offer.
func TestPullIsSkippedIfPeerAnnouncesItsKernelEntries(t *testing.T) {
	for _, c := range []struct {
		name string
		// synced is the state of the local node.
		synced bool
		// flags has the flags of each of the peer's heartbeats.
		flags []uint16
		// highest counts the datagrams that the peer sent before its first heartbeat.
		highest uint64
		want    bool
		missing uint64
	}{
		{"it offers", true, []uint16{flagAnnouncesKernelEntries}, 0, false, 0},
		{"and keeps it", true, []uint16{flagAnnouncesKernelEntries, flagAnnouncesKernelEntries | flagSynced, flagSynced}, 0, false, 0},
		{"and has sent some", true, []uint16{flagAnnouncesKernelEntries}, 3, false, 3},
		{"it sent more than it can send again", true, []uint16{flagAnnouncesKernelEntries}, 9000, true, 9000},
		{"it does not keep it", true, []uint16{flagAnnouncesKernelEntries, 0}, 0, true, 0},
		{"it makes no offer", true, []uint16{0}, 3, true, 0},
		{"it was synced before it was heard", true, []uint16{flagAnnouncesKernelEntries | flagSynced}, 3, true, 0},
		{"this node is not synced", false, []uint16{flagAnnouncesKernelEntries}, 3, true, 0},
	} {
		s, _ := newTestSession(t, parseKeys(t, keyA), "d1", peertest.New(1).Node(1))
		s.SetSynced(c.synced)
		node := conntable.NodeIDOf("d2")
		// The second pass is a restart of the peer.
		for life := range 2 {
			boot := seal.BootID{byte(life + 1)}
			for _, flags := range c.flags {
				hb := heartbeat{
					incarnation: uint64(life + 1), highestSeq: c.highest, lowestResendableSeq: max(c.highest, 4096) - 4095, clock: 1,
					flags: flags, tcpPort: 8849, name: "d2", version: protocolVersion,
				}
				b := hb.append(nil, node)
				s.onHeartbeat(node, boot, senderAddr, newReader(b[headerSize:]))
			}
			p := s.peers[node]
			if got := p.status(time.Now()); p.pull.isDue() != c.want || got.Missing != c.missing {
				t.Errorf("%s, life %d: to be pulled from: %v, want %v; %d datagrams are missing, want %d", c.name, life+1, p.pull.isDue(), c.want, got.Missing, c.missing)
			}
		}
	}
}
