package engine

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"saru/internal/base/task"
	"saru/syncproto/peer"
)

// A node that hears no peer cannot tell a cut from the peers' death, so it stays synced and
// reports whom it does not hear. saru knows whether those directors are alive. Only the peers'
// return proves a cut.

// rejoinPollInterval is how often the engine looks whether the session has rejoined its peers.
const rejoinPollInterval = 250 * time.Millisecond

// isCatchingUp reports whether this director was cut off, and its kernel may still lack
// connections of that time. That matters only with routed addresses, since saru waits for a
// barrier before it moves a bucket.
func (e *Engine) isCatchingUp() bool {
	if !e.ownership.HasRoutedShare() {
		return false
	}
	count, _ := e.peerSession.Rejoins()
	return count != e.rejoinsInjected.Load()
}

// finishRejoins waits for the injection of what this node has missed in each cut, until ctx ends.
func (e *Engine) finishRejoins(ctx context.Context) error {
	return task.Every(ctx, rejoinPollInterval, func() {
		count, isRejoining := e.peerSession.Rejoins()
		if count != e.rejoinsInjected.Load() && !isRejoining && e.awaitInjected(ctx) == nil {
			e.rejoinsInjected.Store(count)
			e.log.Info("caught up with the peers after a cut", "connections", e.mirror.Len())
		}
	})
}

// SetListedPeers sets the addresses of sync.peers, without this node's own. Status names those
// that are not heard. Calls must not overlap.
func (e *Engine) SetListedPeers(addrs []netip.AddrPort) {
	var removed []netip.AddrPort
	for _, list := range []*[]netip.AddrPort{e.removedPeers.Load(), e.listedPeers.Swap(&addrs)} {
		if list != nil {
			removed = append(removed, *list...)
		}
	}
	removed = slices.DeleteFunc(removed, func(a netip.AddrPort) bool { return slices.Contains(addrs, a) })
	e.removedPeers.Store(new(removed[max(0, len(removed)-maxRemovedPeers):]))
}

// maxRemovedPeers bounds Engine.removedPeers.
const maxRemovedPeers = 64

// listPeers returns the session's peers, without the silent ones that the operator has removed.
func (e *Engine) listPeers() []peer.PeerStatus {
	removed := e.removedPeers.Load()
	return slices.DeleteFunc(e.peerSession.Peers(), func(p peer.PeerStatus) bool {
		at, _ := netip.ParseAddrPort(p.Addr)
		isPeer := func(a netip.AddrPort) bool { return a.Addr().WithZone("") == at.Addr().WithZone("") }
		return p.State == "silent" && removed != nil && slices.ContainsFunc(*removed, isPeer)
	})
}

// findUnheardPeers returns the listed addresses at which none of the peers is up, and whether
// this node expects peers and hears none.
func (e *Engine) findUnheardPeers(peers []peer.PeerStatus) (unheard []netip.AddrPort, hearsNone bool) {
	heard := map[netip.Addr]bool{}
	for i := range peers {
		if at, err := netip.ParseAddrPort(peers[i].Addr); err == nil && peers[i].State != "silent" {
			heard[at.Addr().WithZone("")] = true
		}
	}
	// A starting node has not listened for long enough.
	if listed := e.listedPeers.Load(); listed != nil && e.synced.Load() {
		unheard = slices.DeleteFunc(slices.Clone(*listed), func(a netip.AddrPort) bool { return heard[a.Addr().WithZone("")] })
	}
	return unheard, len(heard) == 0 && len(peers)+len(unheard) > 0
}
