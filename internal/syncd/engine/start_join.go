package engine

import (
	"context"
	"time"

	"saru/internal/task"
)

// agreePatience is how long a joining node waits, after its pulls, for its
// digests to match the peers'.
const agreePatience = 30 * time.Second

// join marks this node as synced once the peers' connections are in the mirror and
// the kernel, and the digests match (see agree).
func (e *Engine) join(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-e.session.Joined():
	}
	e.announceScanned()
	if !task.Await(ctx, e.scan.all) {
		return nil
	}
	for e.session.NameConflict() != "" {
		if !task.Pause(ctx, time.Second) {
			return nil
		}
	}
	if e.toKernel.Flushed(ctx) != nil || !e.agree(ctx) || e.inKernel(ctx) != nil {
		return nil
	}
	e.synced.Store(true)
	e.session.SetSynced(true)
	e.log.Info("synced", "connections", e.table.Len(), "peers", len(e.session.Peers()),
		"after", time.Since(e.started).Round(time.Millisecond))
	return nil
}

// agree waits until our digests match those of the synced peers. It gives up after
// agreePatience, unless a peer's table could not be pulled. It returns false if ctx
// ended.
func (e *Engine) agree(ctx context.Context) bool {
	patience := time.NewTimer(agreePatience)
	defer patience.Stop()
	for {
		compared := e.session.NextComparison()
		e.digest(e.horizon.Load()) // again: pulled records change past digests
		differ := e.session.DifferingPeers()
		if len(differ) == 0 {
			return true
		}
		select {
		case <-ctx.Done():
			return false
		case <-compared:
		case <-patience.C:
			if unread := e.session.UnpulledPeers(); len(unread) > 0 {
				e.log.Warn("not synced: peers hold connections that cannot be pulled from them; is their TCP port open to us?", "peers", unread)
				patience.Reset(agreePatience)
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
	return n, e.inKernel(ctx)
}
