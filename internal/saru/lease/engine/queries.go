package engine

import (
	"bytes"
	"cmp"
	"context"
	"net"
	"slices"
	"sync"
	"time"

	"saru/membership"
)

// IsMaster reports whether this node is the master. It never blocks.
func (e *Engine) IsMaster() bool {
	return e.isMaster.Load()
}

// IsShuttingDown reports whether the engine was asked to stop. It never blocks.
func (e *Engine) IsShuttingDown() bool {
	return e.shutdownCtx.Err() != nil
}

// OperatorOverrides returns the weight and the drain that the operator has set with 'saru
// weight' and 'saru drain'. The engine must have stopped.
func (e *Engine) OperatorOverrides() (weight int, drained bool) {
	return int(e.weight), e.core.Draining()
}

// Snapshot returns the protocol's state.
func (e *Engine) Snapshot(ctx context.Context) (membership.Snapshot, error) {
	result := snapshotResults.Get().(*membership.Snapshot)
	if err := e.queueCallAndWait(ctx, func(now time.Duration) { *result = e.core.Snapshot(now) }); err != nil {
		// The call may still run, so result must be neither read nor used again.
		return membership.Snapshot{}, err
	}
	defer snapshotResults.Put(result)
	return *result, nil
}

// snapshotResults makes garbage collections rarer: a snapshot is large, and many tasks poll it.
var snapshotResults = sync.Pool{New: func() any { return new(membership.Snapshot) }}

// ArePlannedMovesFrozen reports whether planned moves are stopped.
func (e *Engine) ArePlannedMovesFrozen(ctx context.Context) (bool, error) {
	return queryEngine(ctx, e, func(time.Duration) bool { return e.core.Frozen() })
}

// MissesFloodedFrames reports whether other directors are heard, but none of their flooded
// frames arrive.
func (e *Engine) MissesFloodedFrames(ctx context.Context) (bool, error) {
	return queryEngine(ctx, e, e.missesFloodedFrames)
}

// CountDuplicateFrames returns how many flooded frames have arrived a second time.
func (e *Engine) CountDuplicateFrames(ctx context.Context) (uint64, error) {
	return queryEngine(ctx, e, func(time.Duration) uint64 { return e.duplicateFrameCount })
}

// missesFloodedFrames reports whether there are other directors, and no flooded frame came
// within a lease. Frames to this director's own MAC do not count: they need no flooding.
// Nor do directors across a split of the LAN, which is a fault of its own.
func (e *Engine) missesFloodedFrames(now time.Duration) bool {
	return now-e.lastFloodedFrameAt >= e.coreConfig.Lease && slices.ContainsFunc(e.core.Snapshot(now).Members[1:], func(m membership.MemberInfo) bool {
		return m.Heard && m.Role != "witness" && !m.IsAcrossSplit
	})
}

// OpenBucketsByDirector returns each director's open buckets, the MACs of the nodes that are
// heard, and whether this director may have lost the clients' LAN, as one consistent snapshot.
// This node's own MAC is zero. Directors across a split of the LAN have no MAC: probes between
// them and this director fail, whichever side has the clients.
func (e *Engine) OpenBucketsByDirector(ctx context.Context) ([]membership.Holding, map[string][6]byte, bool, error) {
	var all []membership.Holding
	macs := map[string][6]byte{}
	mayHaveLostLAN, err := queryEngine(ctx, e, func(now time.Duration) bool {
		all, macs[e.coreConfig.Node] = e.core.AppendHoldings(nil), [6]byte{}
		members := e.core.Snapshot(now).Members
		for _, m := range members {
			if m.Heard && !m.IsAcrossSplit {
				macs[m.Name] = e.addrsByPeer[m.Node].mac
			}
		}
		return e.missesFloodedFrames(now) || mayBeUnableToSend(members)
	})
	if err != nil {
		return nil, nil, false, err
	}
	return all, macs, mayHaveLostLAN, nil
}

// MACsByDirector returns the MACs on the clients' LAN of the other directors that are heard, as
// far as they are known.
func (e *Engine) MACsByDirector(ctx context.Context) (map[string][6]byte, error) {
	return queryEngine(ctx, e, func(now time.Duration) map[string][6]byte {
		macs := map[string][6]byte{}
		for _, m := range e.core.Snapshot(now).Members[1:] {
			if mac := e.macOf(&m); m.Heard && mac != [6]byte{} {
				macs[m.Name] = mac
			}
		}
		return macs
	})
}

// macOf returns a peer's MAC on the clients' LAN, or zero. Versions up to 0.2.0 announce none,
// so the source of their frames stands in.
func (e *Engine) macOf(m *membership.MemberInfo) [6]byte {
	return cmp.Or(m.MACs.Clients, e.addrsByPeer[m.Node].mac)
}

// LookUpDirector looks up the director that has mac on either LAN, and calls f in the engine's
// turn. It never blocks: if the engine's queue is full, f is not called.
func (e *Engine) LookUpDirector(mac net.HardwareAddr, f func(name string, found bool)) {
	e.tryQueueCall(func(now time.Duration) {
		for _, m := range e.core.Snapshot(now).Members[1:] {
			for _, own := range [...][6]byte{m.MACs.Clients, m.MACs.Inside} {
				if m.Heard && own != [6]byte{} && bytes.Equal(own[:], mac) {
					f(m.Name, true)
					return
				}
			}
		}
		for id, peer := range e.addrsByPeer {
			if e.hasRecentFrame(peer) && bytes.Equal(peer.mac[:], mac) {
				f(e.core.Name(id), true)
				return
			}
		}
		f("", false)
	})
}
