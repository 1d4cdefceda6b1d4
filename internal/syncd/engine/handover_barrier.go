package engine

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"saru/internal/config"
	"saru/internal/syncd/source"
	"saru/internal/task"
	"saru/syncproto/peer"
)

// captureLag is how long a report may take from the kernel to the mirror: two of the
// heartbeats that push records out of the sync threads, and a flush window.
const captureLag = 110 * time.Millisecond

// CatchUp waits until the local kernel has the connections that the named peer's kernel had at
// the call, as far as the peer's sync threads report them. Only the peer can see how far those
// threads lag, so CatchUp allows a fixed time for the lag.
func (e *Engine) CatchUp(ctx context.Context, peer string, others ...string) error {
	var err error
	if source.ReportsFirstPackets(e.kernel.Stats().Source) {
		// Pending events may show that the local kernel has lost entries.
		err = e.awaitPendingReports(ctx)
	} else if !task.Pause(ctx, captureLag) {
		err = ctx.Err()
	}
	if err != nil {
		return err
	}
	if err := e.restoreLostNow(); err != nil {
		return err
	}
	if err := e.forDirector(ctx, peer, others, e.session.CatchUp); err != nil {
		return err
	}
	return e.awaitInjected(ctx)
}

// awaitRepair waits until the mirror has the changes whose events were lost so far.
func (e *Engine) awaitRepair(ctx context.Context) error {
	if k, ok := e.kernel.(source.Repairer); ok {
		return k.AwaitRepair(ctx)
	}
	return nil
}

// CatchUpBack waits until the connections that the local kernel had at the call are
// announced, and delivered to the named peer.
//
// That includes half-open connections, which the scan at the buckets' release may have missed.
// In saru's mode single they never complete here, so the sync threads would never report them.
func (e *Engine) CatchUpBack(ctx context.Context, peer string, others ...string) error {
	if e.needsHandshakeScan() {
		if _, err := e.scanHandshakes(ctx); err != nil {
			e.log.Debug("the barrier omits some half-open connections", "err", err)
		}
	}
	if err := e.awaitPendingReports(ctx); err != nil {
		return err
	}
	if err := e.toPeers.waitFlushed(ctx); err != nil {
		return err
	}
	return e.forDirector(ctx, peer, others, e.session.WaitDelivered)
}

// awaitPendingReports waits until the kernel's pending reports are in the mirror.
func (e *Engine) awaitPendingReports(ctx context.Context) error {
	before := e.kernel.Stats()
	for {
		if !task.Pause(ctx, captureLag) {
			return ctx.Err()
		}
		if e.kernel.Stats().HasCaughtUp(before) {
			return e.awaitRepair(ctx)
		}
	}
}

// forDirector calls do for the syncd of the director that saru calls name. If the name matches
// several peers, it calls do for all of them that are up: an extra barrier does no harm.
// others are saru's names of the remaining directors.
func (e *Engine) forDirector(ctx context.Context, name string, others []string, do func(context.Context, string) error) error {
	var all []string
	silent := map[string]bool{}
	for _, p := range e.session.Peers() {
		all, silent[p.Name] = append(all, p.Name), p.State == "silent"
	}
	names := config.MatchNodeName(name, all, others...)
	if len(names) > 1 {
		names = slices.DeleteFunc(names, func(n string) bool { return silent[n] })
	}
	if len(names) == 0 {
		return fmt.Errorf("barrier with %q: %w", name, peer.ErrUnknownPeer)
	}
	g, ctx := errgroup.WithContext(ctx)
	for _, n := range names {
		g.Go(func() error { return do(ctx, n) })
	}
	return g.Wait()
}
