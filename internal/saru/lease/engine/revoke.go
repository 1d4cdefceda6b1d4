package engine

import (
	"cmp"
	"math"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"saru/internal/kernel/revocation"
	"saru/internal/saru/lease/transport"
	"saru/internal/saru/settings"
	"saru/internal/seal"
	"saru/membership"
)

// A full queue drops the first revocation. So it is repeated, for as long as usual pauses last, and
// so often that hardly a handshake fits between two. Later the heartbeats must suffice.
const (
	revocationInterval = 5 * time.Millisecond
	revocationPeriod   = 4 * time.Second
)

// A leaseRevoker ends the leases of silent peers, which may be paused: see package revocation.
// A nil leaseRevoker does nothing.
//
// A revocation can come too late. A network card's other receive queues can run ahead of it. If the
// hypervisor has dropped the frame, the peer accepts packets for up to revocationInterval after it
// wakes. After a restore or a pause of more than 4 s, the peer then accepts packets until the next
// heartbeat. The backend nfqueue ignores revocations.
type leaseRevoker struct {
	keys *seal.Keyring
	// cachedKeys is the result of tokenKeys at keysVersion.
	cachedKeys  []revocation.Key
	keysVersion seal.Version
	path        *transport.Path
	sharedMAC   net.HardwareAddr
	ownAddr     netip.AddrPort
	// ownToken is Config.RevocationToken.
	ownToken *atomic.Uint32
	// holders has the peers whose newest heartbeat had or claimed buckets, until their lease is revoked.
	holders map[membership.NodeID]heldLease
	// frames has the revocations that are sent again at nextSendAt, up to repeatUntil.
	frames                  map[membership.NodeID][][]byte
	nextSendAt, repeatUntil time.Duration
}

type heldLease struct {
	incarnation, heartbeat uint64
	endsAt                 time.Duration
}

func newLeaseRevoker(s *settings.Share, paths []*transport.Path, ownToken *atomic.Uint32) *leaseRevoker {
	for _, p := range paths {
		if p.EthernetHeader != nil && ownToken != nil {
			return &leaseRevoker{
				keys: s.Keys, path: p, sharedMAC: s.SharedMAC, ownAddr: netip.AddrPortFrom(s.BindAddr.Addr(), s.BindAddr.Port()+1), ownToken: ownToken,
				holders: map[membership.NodeID]heldLease{}, frames: map[membership.NodeID][][]byte{},
			}
		}
	}
	return nil
}

// tokenKeys returns the keys from which a peer may have derived its token. The first is this node's.
// They follow the cluster's keys, so a former member can revoke nothing. 0.6.0 uses the seed.
func (r *leaseRevoker) tokenKeys() []revocation.Key {
	const purpose = "lease revocation"
	if version := r.keys.Version(); version != r.keysVersion {
		r.keysVersion = version
		derived := r.keys.Derive(purpose, len(revocation.Key{}))
		if r.keys.IsBesideOldNode() {
			derived = slices.Insert(derived, 0, r.keys.DeriveSeed(purpose, len(revocation.Key{})))
		}
		r.cachedKeys = nil
		for _, key := range derived {
			if !slices.Contains(r.cachedKeys, revocation.Key(key)) {
				r.cachedKeys = append(r.cachedKeys, revocation.Key(key))
			}
		}
	}
	return r.cachedKeys
}

// setOwnToken must be called before the filter arms heartbeat n.
func (r *leaseRevoker) setOwnToken(incarnation, n uint64) {
	if r != nil {
		r.ownToken.Store(r.tokenKeys()[0].Token(incarnation, n))
	}
}

// notePeerHeartbeat records the lease that a peer may have earned, and ends its revocation.
func (r *leaseRevoker) notePeerHeartbeat(now time.Duration, hb *membership.Heartbeat) {
	if r == nil {
		return
	}
	if last := r.holders[hb.From]; last.incarnation == hb.Inc && last.heartbeat >= hb.N {
		return
	}
	delete(r.frames, hb.From)
	if hb.Open.Empty() && hb.Rest.Empty() && hb.Want.Empty() {
		delete(r.holders, hb.From)
	} else if len(r.holders) < maxPeers {
		r.holders[hb.From] = heldLease{hb.Inc, hb.N, now + hb.Lease}
	}
}

// revokeEndedLeases must be called before this director opens further buckets.
func (r *leaseRevoker) revokeEndedLeases(now time.Duration, addrs map[membership.NodeID]peerAddresses) {
	if r == nil {
		return
	}
	for id, lease := range r.holders {
		if now <= lease.endsAt {
			continue
		}
		delete(r.holders, id)
		to := cmp.Or(addrs[id].udpAddr, r.ownAddr)
		for _, key := range r.tokenKeys() {
			token := key.Token(lease.incarnation, lease.heartbeat)
			r.frames[id] = append(r.frames[id], revocation.BuildFrame(r.sharedMAC, r.path.EthernetHeader[6:12], r.ownAddr, to, token))
		}
		r.nextSendAt = now
		r.repeatUntil = now + revocationPeriod
	}
	r.sendIfDue(now)
}

// dueAt returns when sendIfDue has work next.
func (r *leaseRevoker) dueAt() time.Duration {
	if r == nil || len(r.frames) == 0 {
		return math.MaxInt64
	}
	return r.nextSendAt
}

func (r *leaseRevoker) sendIfDue(now time.Duration) {
	if now < r.dueAt() {
		return
	}
	for _, frames := range r.frames {
		for _, frame := range frames {
			r.path.SendUnsealed(frame)
		}
	}
	r.nextSendAt = now + revocationInterval
	if now >= r.repeatUntil {
		clear(r.frames)
	}
}

// closeAfterRevocation tells the core of the pause, and reports whether that is news to it. Its
// pending heartbeat must not be sent then, since it could win the buckets from the successor.
func (e *Engine) closeAfterRevocation() bool {
	if state := e.core.State(); state == membership.Fenced || state == membership.Joining {
		return false
	}
	e.pendingCoreCalls = append(e.pendingCoreCalls, e.core.Suspended)
	return true
}
