package saru

import (
	"context"
	"sync"
	"time"

	"saru/internal/base/task"
	"saru/internal/kernel/nl"
	"saru/membership"
)

// maxRetriedNeighbours is low because switches that inspect ARP disable a port that sends too much of it.
const maxRetriedNeighbours = 8

// A neighbourRetrier serves all shares, because a switch counts their requests together. The zero value
// is ready for use.
type neighbourRetrier struct {
	mu                sync.Mutex
	retriedAtByDevice map[string]time.Time
}

// retry asks for an interface's missing neighbours, at most once a second.
func (r *neighbourRetrier) retry(now time.Time, device string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Sub(r.retriedAtByDevice[device]) < time.Second {
		return
	}
	if r.retriedAtByDevice == nil {
		r.retriedAtByDevice = map[string]time.Time{}
	}
	r.retriedAtByDevice[device] = now
	// The loss of an interface restarts the share.
	if ifi, err := nl.InterfaceByName(device); err == nil {
		nl.RetryNeighbours(ifi.Index, maxRetriedNeighbours)
	}
}

// noteOpenBuckets implements engine.Config.OnOpenBucketsChanged. The first holding is this director's.
func (ls *lanShare) noteOpenBuckets(all []membership.Holding) {
	hadOpenBuckets := ls.hasOpenBuckets
	ls.hasOpenBuckets = !all[0].Open.Empty()
	if ls.hasOpenBuckets && !hadOpenBuckets {
		task.Wake(ls.firstBucketsOpened)
	}
	if notifyMode := ls.modeHooks.onOpenBucketsChanged; notifyMode != nil {
		notifyMode(all)
	}
}

// retryNeighbours asks for the missing neighbours whenever this director begins to take clients, until
// ctx ends. After the repair of a link the kernel would leave up to a second between two requests, and
// the clients of a failback would wait that long for the MAC of the router or of a real server.
func (ls *lanShare) retryNeighbours(ctx context.Context) error {
	for task.Await(ctx, ls.firstBucketsOpened) {
		for _, device := range listLANInterfaces(ls.startSettings) {
			ls.process.neighbourRetrier.retry(time.Now(), device)
		}
	}
	return nil
}
