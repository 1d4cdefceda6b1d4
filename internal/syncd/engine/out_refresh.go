package engine

import (
	"context"
	"time"

	"saru/conntable"
	"saru/internal/syncd/api"
	"saru/internal/task"
)

// Every packet restarts a connection's timeout, and the kernel reports an active
// connection up to six times a minute. For a million connections that would be
// 100,000 records a second without any change of state. So:
//
//   - A refresh, which changes only the deadline, is announced only if the peers'
//     copy has less than half of the timeout left. Otherwise it only extends the
//     mirror's entry (conntable.Table.ApplyLocal).
//   - An extended entry is announced when the peers' copy falls below half, even if
//     no further packet arrives.
//
// If the owner fails, peers may therefore expire an active connection up to half
// its timeout early. A connection that was idle for half its timeout expires on the
// peers when it does on the owner, to within deadlineTolerance.
//
// The peers' deadline is not stored: it is version plus timeout.

const (
	// minRefreshRound is the shortest duration of one scan for due refreshes. A scan covers at
	// most refreshScanRate entries a second, in one step per refreshStepInterval.
	minRefreshRound     = api.MinRefreshRound
	refreshScanRate     = 100_000
	refreshStepInterval = 100 * time.Millisecond
	// minRefreshTimeout is the shortest timeout whose refreshes may be suppressed.
	minRefreshTimeout = 4 * minRefreshRound
)

// refreshRoundTime returns the duration of a scan over entries, tombstones included.
func refreshRoundTime(entries int) time.Duration {
	return max(minRefreshRound, time.Duration(entries)*time.Second/refreshScanRate)
}

// minSuppressedTimeout returns the shortest timeout whose refreshes are suppressed in a mirror
// of this size. A scan must fit into half of it.
func minSuppressedTimeout(entries int) time.Duration {
	return max(minRefreshTimeout, 2*refreshRoundTime(entries))
}

// remainingOnPeers returns the time left on the peers' copy of our entry r.
func (e *Engine) remainingOnPeers(r *conntable.Record) time.Duration {
	age := int64(e.clock.Now() - r.Version.Clock)
	return r.Timeout - time.Duration(age)*time.Microsecond
}

// runRefresher scans the mirror until ctx ends, and refreshes entries before peers
// would expire them.
func (e *Engine) runRefresher(ctx context.Context) error {
	recs := make([]conntable.Record, 512)
	var c conntable.Cursor
	steps := 0
	for task.Pause(ctx, refreshStepInterval) {
		steps++
		e.noteSuspend()
		if isNearDigest(e.clock.Now()) {
			continue
		}
		left := steps * e.entriesPerRefreshStep()
		for steps = 0; left > 0; {
			n := e.table.Walk(&c, nil, recs[:min(left, len(recs))])
			if n == 0 {
				c = conntable.Cursor{}
				break
			}
			left -= n
			for i := range n {
				e.refreshIfDue(&recs[i])
			}
		}
	}
	return nil
}

// entriesPerRefreshStep returns how many entries to scan in one step.
func (e *Engine) entriesPerRefreshStep() int {
	const perSecond = int(time.Second / refreshStepInterval)
	return min(e.mirrorSize()/int(minRefreshRound/refreshStepInterval)+1, refreshScanRate/perSecond)
}

// refreshIfDue announces r if its refresh is due. The version is the time of its last
// packet (version.go).
func (e *Engine) refreshIfDue(r *conntable.Record) {
	if r.Deleted || !e.isOwnUpdate(r.Version) || r.Timeout < minRefreshTimeout {
		return
	}
	left := e.remainingOnPeers(r)
	if left >= r.Timeout/2 || r.Remaining <= max(left, 0)+deadlineTolerance {
		return
	}
	seen := r.Version
	r.Timeout = max(r.Timeout, ceilToSeconds(r.Remaining))
	r.Version = e.lateVersion(seen, e.clock.Now(), r.Timeout, r.Remaining)
	if e.announceAgain(seen, r) {
		e.refreshed.Add(1)
	}
}

// isNearDigest reports whether all nodes make digests at about this moment. A delayed refresh
// has a past version, and so changes past digests at once. Such a refresh must not be in
// flight while digests are made.
func isNearDigest(now uint64) bool {
	_, in := nextDigest(now)
	return in < refreshStepInterval/2 || in > digestInterval-refreshStepInterval/2
}
