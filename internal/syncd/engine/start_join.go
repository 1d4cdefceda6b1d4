package engine

import (
	"context"
	"time"

	"saru/internal/task"
)

// digestMatchTimeout is how long a joining node waits, after its pulls, for its
// digests to match the peers'.
const digestMatchTimeout = 30 * time.Second

// join marks this node as synced once the peers' connections are in the mirror and the kernel,
// and the digests match.
func (e *Engine) join(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-e.session.Joined():
	}
	e.announceScanned()
	if !task.Await(ctx, e.scan.done) {
		return nil
	}
	for e.session.NameConflict() != "" {
		if !task.Pause(ctx, time.Second) {
			return nil
		}
	}
	if e.toKernel.waitFlushed(ctx) != nil || !e.awaitMatchingDigests(ctx) || e.awaitInjected(ctx) != nil {
		return nil
	}
	e.synced.Store(true)
	e.session.SetSynced(true)
	e.log.Info("synced", "connections", e.table.Len(), "peers", len(e.session.Peers()),
		"after", time.Since(e.startedAt).Round(time.Millisecond))
	return nil
}

// awaitMatchingDigests waits until our digests match those of the synced peers. It gives up after
// digestMatchTimeout, unless a peer's table could not be pulled. It returns false if ctx
// ended.
func (e *Engine) awaitMatchingDigests(ctx context.Context) bool {
	timeout := time.NewTimer(digestMatchTimeout)
	defer timeout.Stop()
	for {
		compared := e.session.NextComparison()
		// Publish the digests again, because pulled records change past digests.
		e.publishDigests(e.digestHorizon.Load())
		differ := e.session.DifferingPeers()
		if len(differ) == 0 {
			return true
		}
		select {
		case <-ctx.Done():
			return false
		case <-compared:
		case <-timeout.C:
			if unread := e.session.UnpulledPeers(); len(unread) > 0 {
				e.log.Warn("not synced: peers hold connections that cannot be pulled from them; is their TCP port open to us?", "peers", unread)
				timeout.Reset(digestMatchTimeout)
				continue
			}
			if differ = e.session.DifferingPeers(); len(differ) > 0 {
				e.log.Warn("synced, although tables differ; repairs go on", "peers", differ)
			}
			return true
		}
	}
}

// Resync pulls everything again from all peers, and waits until it is in the
// kernel. It returns how many peers were asked.
func (e *Engine) Resync(ctx context.Context) (int, error) {
	n, err := e.session.Resync(ctx)
	if err != nil {
		return n, err
	}
	return n, e.awaitInjected(ctx)
}
