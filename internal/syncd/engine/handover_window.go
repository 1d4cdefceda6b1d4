package engine

import (
	"context"
	"time"

	"saru/internal/task"
)

const (
	// movePause is how long nothing is held back after a sign that connections move. saru
	// repeats its requests for as long as a move lasts.
	movePause = 5 * time.Second
	// maxJoinPause is how long a peer that does not get synced keeps the window closed.
	maxJoinPause = time.Minute
	// joinCheckInterval is how often the engine looks for joining peers.
	joinCheckInterval = time.Second
	// stopFlushTimeout bounds the search for closed connections when syncd stops.
	stopFlushTimeout = 2 * time.Second
)

// announceEverything queues all that the window holds or has left out for the peers, and holds
// nothing back for movePause.
func (e *Engine) announceEverything(ctx context.Context) error {
	e.pauseWindow(movePause)
	return e.announceClosedConns(ctx)
}

// watchJoiningPeers announces everything while a peer joins, until ctx ends. Routers send flows
// to a director soon after it is synced, and tell nobody.
func (e *Engine) watchJoiningPeers(ctx context.Context) error {
	var lastLive, lastSynced int
	var changedAt time.Time
	var wasSynced bool
	return task.Every(ctx, joinCheckInterval, func() {
		live, synced := e.peerSession.LivePeerCounts()
		if live > lastLive || live-synced > lastLive-lastSynced {
			changedAt = time.Now()
		}
		// The peers that this node finds at its own start have not joined.
		joins := wasSynced && (synced > lastSynced || live > synced && time.Since(changedAt) < maxJoinPause)
		lastLive, lastSynced, wasSynced = live, synced, e.synced.Load()
		if !joins {
			return
		}
		if err := e.announceEverything(ctx); err != nil && ctx.Err() == nil {
			e.log.Warn("a joining director may lack half-closed connections", "err", err)
		}
	})
}

// queueEverythingAtStop is announceEverything for the end of this run. Nobody will report a
// later packet of the connections that were left out.
func (e *Engine) queueEverythingAtStop() {
	ctx, cancel := context.WithTimeout(context.Background(), stopFlushTimeout)
	defer cancel()
	if err := e.announceEverything(ctx); err != nil {
		e.log.Warn("the peers may lack half-closed connections", "err", err)
	}
}
