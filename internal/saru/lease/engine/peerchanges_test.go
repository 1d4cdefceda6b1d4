package engine

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"saru/internal/saru/fault"
	"saru/membership"
)

// After a split, hosts may have the MAC of the other side's master, which forwards their packets.
// They must learn the real master's MAC when that director fails.
func TestMasterAnnouncesAddressesAgainWhenPeerFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newEnginePair(t)
		var announcements atomic.Int32
		for _, e := range p.engines {
			e.onVIPsTaken = func() { announcements.Add(1) }
			runTurns(t, e)
		}
		time.Sleep(10 * time.Second)
		master, other := p.engines[0], p.engines[1]
		if other.IsMaster() {
			master, other = other, master
		}
		announcements.Store(0)
		if time.Sleep(10 * time.Second); announcements.Load() > 0 {
			t.Error("an announcement was requested although nothing changed")
		}
		other.SetFault(t.Context(), fault.Fault{Source: fault.SourceKernelState, Harm: fault.HarmUnsafe, Message: "no carrier"})
		if time.Sleep(time.Second); announcements.Load() == 0 || !master.IsMaster() {
			t.Errorf("%d announcements; the master stayed: %t", announcements.Load(), master.IsMaster())
		}
	})
}

// A standby that falls silent may be taking over in a split. Two series of announcements at the same
// time would turn the clients round at each frame.
func TestOwnerStaysQuietWhenStandbyFallsSilent(t *testing.T) {
	for _, isSingleMode := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			p := newEnginePair(t)
			var announcements atomic.Int32
			for _, e := range p.engines {
				e.isSingleMode = isSingleMode
				e.coreConfig.Single = isSingleMode
				e.core = membership.New(e.coreConfig, e.now())
				e.core.SetGate(0, true, true)
				e.onVIPsTaken = func() { announcements.Add(1) }
			}
			countAnnouncements := func(running ...*Engine) int32 {
				announcements.Store(0)
				takeTurnsFor(10*time.Second, running...)
				return announcements.Load()
			}
			countAnnouncements(p.engines[:]...)
			owner, standby := p.engines[0], p.engines[1]
			if standby.AnswersForVIPs() {
				owner, standby = standby, owner
			}
			if n := countAnnouncements(owner); (n == 0) != isSingleMode || !owner.AnswersForVIPs() {
				t.Errorf("mode single is %t: %d announcements at the silence; the owner stayed: %t", isSingleMode, n, owner.AnswersForVIPs())
			}
			if countAnnouncements(owner, standby) == 0 {
				t.Errorf("mode single is %t: no announcement at the standby's return", isSingleMode)
			}
		})
	}
}

func takeTurnsFor(length time.Duration, engines ...*Engine) {
	for end := time.Now().Add(length); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
		for _, e := range engines {
			e.takeTurn()
		}
	}
}

// The prober and the check of ARP do not blame such a peer for their lost requests.
func TestSnapshotNamesPeerThatDoesNotHearThisNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newEnginePair(t)
		mute := p.engines[0]
		takeTurnsFor(10*time.Second, p.engines[:]...)
		if mute.core.Snapshot(mute.now()).Members[1].MissesThisNode {
			t.Error("a sound peer misses this node")
		}
		// Nothing is sent to a multicast group that was never set.
		mute.heartbeatPaths[0].IsMulticast = true
		takeTurnsFor(10*time.Second, p.engines[:]...)
		if m := mute.core.Snapshot(mute.now()).Members[1]; !m.MissesThisNode {
			t.Errorf("the peer is %+v", m)
		}
	})
}

// When a split heals, two owners hear each other until the next heartbeat. Each answers the other's
// announcements, and switches that inspect ARP disable a port that sends too many.
func TestDefenceOfAddressesIsNotAnsweredAtNetworkSpeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newEnginePair(t)
		var announcements atomic.Int32
		for _, e := range p.engines {
			e.onVIPsTaken = func() { announcements.Add(1) }
			runTurns(t, e)
		}
		time.Sleep(10 * time.Second)
		// The pair announces no MACs, so this one is the peer's.
		peersMAC := make([]byte, 6)
		countDefences := func(claims int, pause time.Duration) int32 {
			announcements.Store(0)
			for range claims {
				for _, e := range p.engines {
					e.DefendVIPs(peersMAC)
				}
				time.Sleep(pause)
			}
			time.Sleep(time.Second)
			return announcements.Load()
		}
		if n := countDefences(100, time.Millisecond); n == 0 || n > 3 {
			t.Errorf("%d announcements in 100 ms", n)
		}
		if n := countDefences(4, 100*time.Millisecond); n != 4 {
			t.Errorf("%d of a deaf director's 4 announcements were answered", n)
		}
	})
}

// The directors that serve decide how many buckets a weight yields.
func TestTrialHasFewBucketsBesideDirectorThatDoesNotServe(t *testing.T) {
	peers := []membership.MemberInfo{{Role: "director", State: membership.Ready.String(), Weight: 100}}
	for _, state := range []string{"unreachable", membership.Draining.String(), membership.Degraded.String()} {
		peers = append(peers, membership.MemberInfo{Role: "director", State: state, Weight: 100})
	}
	if got := weightForTrial(peers, 256); got != 1 {
		t.Errorf("weight %d beside one ready director of weight 100, want 1", got)
	}
}
