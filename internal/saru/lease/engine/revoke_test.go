package engine

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"saru/internal/kernel/revocation"
	"saru/internal/saru/lease/transport"
	"saru/internal/saru/settings"
	"saru/internal/seal"
	"saru/membership"
	"saru/partition"
)

// tokenOffset is the token's place in a revocation's frame.
const tokenOffset = 42

func parseKeys(t *testing.T, file string) *seal.Keyring {
	keys, err := seal.ParseKeyring([]byte(file))
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

func newTestRevoker(keys *seal.Keyring) *leaseRevoker {
	s := settings.Share{Keys: keys, SharedMAC: net.HardwareAddr{2, 0, 0, 0, 0, 1}, BindAddr: netip.MustParseAddrPort("10.9.0.2:7946")}
	paths := []*transport.Path{{FD: -1, EthernetHeader: make([]byte, transport.EthernetHeaderSize)}}
	return newLeaseRevoker(&s, paths, new(atomic.Uint32))
}

// The two members pass the rounds of docs/keys.md one after the other, while they run.
func TestRevocationsFollowAChangeOfTheKey(t *testing.T) {
	old, next := seal.NewKey()+"\n", seal.NewKey()+"\n"
	a, b, former := newTestRevoker(parseKeys(t, old)), newTestRevoker(parseKeys(t, old)), newTestRevoker(parseKeys(t, old))
	var n uint64
	canRevoke := func(r, holder *leaseRevoker) bool {
		n++
		holder.setOwnToken(77, n)
		r.notePeerHeartbeat(0, &membership.Heartbeat{From: 2, Inc: 77, N: n, Lease: time.Second, Open: partition.FullSet(8)})
		r.revokeEndedLeases(2*time.Second, nil)
		return slices.ContainsFunc(r.frames[2], func(frame []byte) bool {
			return binary.BigEndian.Uint32(frame[tokenOffset:]) == holder.ownToken.Load()
		})
	}
	if !canRevoke(former, a) {
		t.Fatal("a member cannot revoke a lease")
	}
	for round, file := range []string{old + next, next + old, next} {
		for _, r := range []*leaseRevoker{a, b} {
			r.keys.Replace(parseKeys(t, file+"seed "+old))
			if !canRevoke(a, b) || !canRevoke(b, a) {
				t.Errorf("in round %d, one member cannot revoke the other's lease", round+1)
			}
		}
	}
	if canRevoke(former, a) {
		t.Error("the old key still revokes a lease")
	}
}

func TestOnlyEndedLeaseOfSilentHolderIsRevoked(t *testing.T) {
	keys := parseKeys(t, seal.NewKey())
	r, peer := newTestRevoker(keys), newTestRevoker(keys)
	const peerID, incarnation, lease = 2, 77, time.Second
	var now time.Duration
	hear := func(n uint64, open partition.Set) {
		r.notePeerHeartbeat(now, &membership.Heartbeat{From: peerID, Inc: incarnation, N: n, Lease: lease, Open: open})
	}
	takeOverAfter := func(silence time.Duration, want bool) {
		t.Helper()
		now += silence
		r.revokeEndedLeases(now, nil)
		if got := r.dueAt() <= now+revocationInterval; got != want {
			t.Fatalf("at %v: revokes %v, want %v", now, got, want)
		}
	}
	hear(1, partition.Set{})
	takeOverAfter(2*lease, false)

	hear(3, partition.FullSet(8))
	hear(2, partition.FullSet(8))
	takeOverAfter(lease, false)
	takeOverAfter(time.Millisecond, true)
	peer.setOwnToken(incarnation, 3)
	if got := binary.BigEndian.Uint32(r.frames[peerID][0][tokenOffset:]); got != peer.ownToken.Load() {
		t.Errorf("the token is %x, and the peer's filter expects %x", got, peer.ownToken.Load())
	}

	hear(4, partition.FullSet(8))
	takeOverAfter(0, false)
	takeOverAfter(2*lease, true)
	takeOverAfter(revocationPeriod, false)
}

type revokedFilter struct{ Filter }

func (revokedFilter) Arm(uint64) error { return revocation.ErrRevoked }

func TestRevokedDirectorClosesItsShare(t *testing.T) {
	p := newEnginePair(t)
	p.awaitServing(t)
	e := p.engines[0]
	e.filter = revokedFilter{e.filter}
	e.nextTickAt = 0
	e.takeTurn()
	if s := e.core.Snapshot(e.now()); !s.Open.Empty() || s.State == membership.Ready {
		t.Errorf("it is %v and has %v open", s.State, s.Open)
	}
}
