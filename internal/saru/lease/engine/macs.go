package engine

import (
	"context"
	"time"

	"saru/membership"
)

// FollowOwnMAC makes the heartbeats' frames come from the interface's present MAC.
func (e *Engine) FollowOwnMAC(ctx context.Context) error {
	return e.queueCallAndWait(ctx, func(time.Duration) {
		for _, p := range e.heartbeatPaths {
			p.FollowOwnMAC()
		}
	})
}

// notePeerMACs has the holdings published again if a peer announces new MACs, since routes contain them.
func (e *Engine) notePeerMACs(hb *membership.Heartbeat) {
	if peer, isKnown := e.addrsByPeer[hb.From]; isKnown && peer.announcedMACs != hb.MACs {
		peer.announcedMACs = hb.MACs
		e.addrsByPeer[hb.From] = peer
		e.holdings = e.holdings[:0]
	}
}
