package engine

import (
	"context"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/api"
	"saru/membership"
	"saru/partition"
)

const (
	// minConnSearchPause and maxConnSearchPause bound the time between two searches for
	// connections. Within them, the searches take one part in connSearchPauseFactor of a processor.
	minConnSearchPause, maxConnSearchPause = 250 * time.Millisecond, 10 * time.Second
	connSearchPauseFactor                  = 50
	// unusedLingerTime is the time after which a bucket without connections has usually ceased
	// to linger.
	unusedLingerTime = membership.DefaultLinger + 4*minConnSearchPause
)

// LocalConns tells the engine about the connections that end at this director.
type LocalConns interface {
	// CountByBucket returns the number of connections in each of the share's buckets.
	CountByBucket() ([]int, error)
	// KeepLimit returns the limit that applies now.
	KeepLimit() KeepLimit
}

// A connKeeper lets a bucket that was handed over linger while local connections use it (rule
// S7). It looks for connections only while some bucket lingers.
//
// BUG(linger): The connections of a lingering bucket can be reset if saru crashes. They also depend on
// the gossip's port being open between the directors.
type connKeeper struct {
	engine *Engine
	conns  LocalConns
	// wake gets a value when a bucket may have begun to linger.
	wake chan struct{}

	// countByBucket and timer have the results of the last search. Only the engine's turns use
	// them.
	countByBucket []int
	timer         keepTimer
}

// run ends the lingering of unused buckets, until ctx ends.
func (k *connKeeper) run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-k.wake:
			k.searchWhileLingering(ctx)
		}
	}
}

// searchWhileLingering returns when no bucket lingers, or ctx has ended.
func (k *connKeeper) searchWhileLingering(ctx context.Context) {
	e, hasFailed := k.engine, false
	// The kernel's listing may miss a connection while others come and go. So a bucket is unused
	// only if two searches in a row find nothing in it.
	usedBefore := partition.FullSet(partition.MaxBuckets)
	for pause := time.Duration(0); task.Pause(ctx, pause); {
		lingering, err := queryEngine(ctx, e, func(time.Duration) partition.Set {
			buckets, _ := e.core.Lingering()
			return buckets
		})
		if err != nil || lingering.Empty() {
			return
		}
		searchedAt := e.now()
		counts, err := k.conns.CountByBucket()
		pause = min(max(connSearchPauseFactor*(e.now()-searchedAt), minConnSearchPause), maxConnSearchPause)
		used := bucketsWithConns(counts)
		limit := k.conns.KeepLimit()
		if err != nil {
			used = lingering
			// Nothing else would end the lingering.
			limit.IsOnlyForDrains = false
			if !hasFailed {
				e.log.Warn("cannot list this machine's connections, so moved buckets are kept for all of timing.keep_connections", "err", err)
			}
			hasFailed = true
		}
		inUse := used.Union(usedBefore)
		usedBefore = used
		// The call fails only when ctx has ended.
		_ = e.queueCallAndWait(ctx, func(now time.Duration) {
			k.countByBucket = counts
			k.timer.limit = limit
			k.timer.noteDraining(now, e.core.Draining())
			expired := e.core.EndUnusedLingering(now, searchedAt, inUse, k.timer.maxAge(now))
			if n := k.countConnsIn(expired); n > 0 {
				e.log.Warn("gave up connections whose buckets have moved", "connections", n, "kept_for", limit.Time)
			}
		})
	}
}

func bucketsWithConns(countByBucket []int) (s partition.Set) {
	for b, n := range countByBucket {
		if n > 0 {
			s.Add(b)
		}
	}
	return s
}

func (k *connKeeper) countConnsIn(buckets partition.Set) (sum int) {
	for b, n := range k.countByBucket {
		if buckets.Has(b) {
			sum += n
		}
	}
	return sum
}

// fillStatus must run in the engine's turn.
func (k *connKeeper) fillStatus(st *api.ShareStatus) {
	buckets, releasedAt := k.engine.core.Lingering()
	if buckets.Empty() {
		return
	}
	st.KeptBuckets, st.KeptConns = buckets.Len(), k.countConnsIn(buckets)
	st.KeptLeftMS = api.Milliseconds(k.timer.timeLeft(k.engine.now(), releasedAt))
}
