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
		other.SetFault(t.Context(), fault.Fault{Source: 200, Effect: fault.EffectCloseShare, Message: "no carrier"})
		if time.Sleep(time.Second); announcements.Load() == 0 || !master.IsMaster() {
			t.Errorf("%d announcements; the master stayed: %t", announcements.Load(), master.IsMaster())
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
