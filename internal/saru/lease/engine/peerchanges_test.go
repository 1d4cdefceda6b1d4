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
