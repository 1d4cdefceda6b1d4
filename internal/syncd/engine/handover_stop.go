package engine

import (
	"context"
	"sync"
	"time"

	"saru/internal/daemon/control"
)

// Together with stopFlushTimeout, these stay below the 30 s after which systemd kills syncd.
const (
	// maxRouterWait bounds the wait for the flows to leave a director in mode routed.
	maxRouterWait = 14 * time.Second
	// maxStopHandover bounds that wait and the sending together.
	maxStopHandover = 20 * time.Second
	// maxStopDeliveryWait is for the repair of lost datagrams. It is short, because a peer that
	// has just stopped too never answers.
	maxStopDeliveryWait = 500 * time.Millisecond
)

// HandOverBeforeStop lets saru move the routed flows away, and delivers all that syncd holds back.
// The engine and its kernel must run until it returns.
func (e *Engine) HandOverBeforeStop(ctx context.Context) {
	e.isStopping.Store(true)
	if live, _ := e.peerSession.LivePeerCounts(); !e.synced.Load() || live == 0 && !e.speaksLegacy() {
		return
	}
	giveUpAt := time.Now().Add(maxStopHandover)
	sending, cancel := context.WithDeadline(ctx, giveUpAt)
	defer cancel()
	e.announceEverything()
	e.awaitRoutedFlowsGone(sending)
	err := e.sendHeldBackState(sending, giveUpAt, e.deadlineRounds.request())
	if err == nil && e.speaksLegacy() {
		err = e.toLegacy.waitFlushed(sending)
	}
	if err != nil || sending.Err() != nil {
		e.log.Warn("stopping before all is sent; the peers may expire idle connections early")
	}
	e.awaitDeliveryToAll(ctx)
}

// awaitRoutedFlowsGone waits until saru no longer attracts connections that nobody would mirror.
func (e *Engine) awaitRoutedFlowsGone(ctx context.Context) {
	if e.saruSocket == "" || !e.ownership.HasRoutedShare() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, maxRouterWait)
	defer cancel()
	// saru may have stopped first, and that of 0.3.0 lacks the route.
	if err := control.NewClient(e.saruSocket).Post(ctx, "/syncd-stop", nil, nil); err != nil {
		e.log.Debug("saru has not confirmed that the flows have moved", "err", err)
	}
}

func (e *Engine) awaitDeliveryToAll(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, maxStopDeliveryWait)
	defer cancel()
	var peers sync.WaitGroup
	for _, p := range e.peerSession.Peers() {
		if p.State == "silent" {
			continue
		}
		peers.Go(func() {
			if err := e.peerSession.WaitDelivered(ctx, p.Name); err != nil {
				e.log.Info("a peer has not confirmed the last records", "peer", p.Name)
			}
		})
	}
	peers.Wait()
}
