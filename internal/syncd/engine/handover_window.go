package engine

import (
	"context"
	"time"

	"saru/internal/base/task"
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

// announceEverything queues all that the window holds for the peers, and holds nothing back for
// movePause. What the window has left out follows in the background.
func (e *Engine) announceEverything() {
	e.pauseWindow(movePause)
	task.Wake(e.closedConns.requests)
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
		isPeerStarting := live > synced && time.Since(changedAt) < maxJoinPause
		joins := wasSynced && (synced > lastSynced || isPeerStarting)
		lastLive = live
		lastSynced = synced
		wasSynced = e.synced.Load()
		if joins {
			e.announceEverything()
		}
	})
}

// sendEverythingAtStop sends all that the window holds or has left out, at the end of this run.
// Nobody will report a later packet of the connections that were left out.
func (s *sender) sendEverythingAtStop() {
	e := s.engine
	ctx, cancel := context.WithTimeout(context.Background(), stopFlushTimeout)
	defer cancel()
	e.pauseWindow(movePause)
	s.sendQueuedSoFar()
	err := e.announceClosedConns(ctx, func(d time.Duration) {
		s.sendQueuedSoFar()
		for end := time.Now().Add(d); time.Now().Before(end) && task.Pause(ctx, sendBatchWindow); {
			e.pauseWindow(movePause) // This reads the events, which the source no longer does.
			s.sendQueuedSoFar()
		}
	})
	if err != nil {
		e.log.Warn("the peers may lack half-closed connections", "err", err)
	}
	s.sendQueuedSoFar()
}

// sendQueuedSoFar sends as many updates as are queued now. Later ones cannot keep it running.
func (s *sender) sendQueuedSoFar() {
	for left := s.engine.toPeers.len(); left > 0; {
		left -= max(1, s.sendBatch())
	}
}
