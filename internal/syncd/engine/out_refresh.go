package engine

import (
	"context"
	"math"
	"time"

	"saru/conntable"
	"saru/internal/base/task"
	"saru/internal/syncd/api"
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
//   - A planned move and a clean stop announce them all (handover_deadlines.go).
//
// If the owner fails, the survivors make up for what it may have postponed (renew.go).
// A connection that was idle for half its timeout expires on the peers when it does
// on the owner, to within the time between two reports.
//
// The peers' deadline is not stored: it is version plus timeout.

const (
	// A refresh round is one walk through the mirror, in search of entries that the peers
	// would soon expire. It covers refreshEntriesPerSecond entries a second, as far as its
	// shortest and longest duration allow, in one step per refreshStepInterval.
	maxRefreshRound         = 2 * minRefreshRound
	minRefreshRound         = api.MinRefreshRound
	refreshEntriesPerSecond = 100_000
	refreshStepInterval     = 100 * time.Millisecond
	// A short persistence shortens the rounds, down to fastestEntriesPerSecond.
	fastestEntriesPerSecond = 2_000_000
	// minSuppressibleTimeout is the shortest timeout whose refreshes may be suppressed.
	minSuppressibleTimeout = 4 * minRefreshRound
)

// refreshRoundTime returns how long runRefresher takes to walk once through a mirror with that
// many entries, tombstones included.
func refreshRoundTime(entries int) time.Duration {
	return min(max(minRefreshRound, time.Duration(entries)*time.Second/refreshEntriesPerSecond), maxRefreshRound)
}

// minSuppressedTimeout returns the shortest timeout that an entry must have for syncd to
// postpone announcing its refreshes, in a mirror of this size. One round of the owner and
// one of a survivor must fit into half of that timeout.
func minSuppressedTimeout(entries int) time.Duration {
	return 4 * refreshRoundTime(entries)
}

// timeLeftOnPeers returns the time left on the peers' copy of our entry r, at the clock's reading now.
func timeLeftOnPeers(r *conntable.Record, now uint64) time.Duration {
	age := int64(now - r.Version.Clock)
	return r.Timeout - time.Duration(age)*time.Microsecond
}

// runRefresher scans the mirror until ctx ends, and refreshes entries before peers
// would expire them.
func (e *Engine) runRefresher(ctx context.Context) error {
	recs := make([]conntable.Record, 512)
	var c conntable.Cursor
	dueSlots, roundBeganAt, lastRound := 0, time.Now(), time.Duration(0)
	for task.AwaitNextPeriod(ctx, e.nextRefreshStepInterval()) {
		e.ageMirrorAfterSuspend()
		round, hasPersistence := e.planRefreshRound()
		dueSlots += e.mirror.Slots()/int(round/refreshStepInterval) + 1
		// A busy machine's rounds take longer than planned.
		lead := leadRounds * max(round, lastRound)
		within := lead
		if hasPersistence {
			within = math.MaxInt64
		}
		for now := e.clock.Now(); dueSlots > 0 && !isNearDigestTime(now); now = e.clock.Now() {
			n, slots := e.mirror.WalkRenewable(&c, e.selfID, within, dueSlots, recs)
			dueSlots -= slots
			for i := range n {
				e.renewIfDue(&recs[i], lead)
				e.refreshIfDue(&recs[i], now)
			}
			if slots == 0 {
				c = conntable.Cursor{}
				dueSlots = 0
				lastRound = min(time.Since(roundBeganAt), 2*maxRefreshRound)
				roundBeganAt = time.Now()
			}
		}
	}
	return nil
}

// nextRefreshStepInterval returns the time between two steps. An empty mirror needs no wake-ups of its own.
func (e *Engine) nextRefreshStepInterval() time.Duration {
	if e.mirror.Len() == 0 {
		return ownershipPollInterval
	}
	return refreshStepInterval
}

// leadRounds is how many rounds before its deadline an entry is renewed.
const leadRounds = 2

// planRefreshRound returns the duration of a round, and whether any service is persistent.
func (e *Engine) planRefreshRound() (round time.Duration, hasPersistence bool) {
	entries := e.mirrorSize()
	round = refreshRoundTime(entries)
	services := e.services.Load()
	if services == nil || len(services.PersistenceByKey) == 0 {
		return round, false
	}
	shortest := max(5*refreshStepInterval, time.Duration(entries)*time.Second/fastestEntriesPerSecond)
	return min(round, max(shortest, services.ShortestPersistence()/(2*leadRounds))), true
}

// refreshIfDue announces this node's entry r again if the peers' copy has less than half of
// its timeout left, and r lives longer here. The version is the time of r's last packet
// (version.go).
func (e *Engine) refreshIfDue(r *conntable.Record, readAt uint64) {
	if r.Deleted || !e.isOwnUpdate(r.Version) || r.Timeout < minSuppressibleTimeout {
		return
	}
	left := timeLeftOnPeers(r, readAt)
	if left >= r.Timeout/2 || r.Remaining <= max(left, 0)+deadlineTolerance {
		return
	}
	e.announceRefresh(r, readAt)
}

// announceRefresh announces r with the time that it had left at the clock's reading readAt.
func (e *Engine) announceRefresh(r *conntable.Record, readAt uint64) {
	if r.Template && r.Flags&conntable.FlagRestored != 0 {
		return // No packet has extended it, but renewTemplateOf.
	}
	seen := r.Version
	r.Timeout = max(r.Timeout, ceilToSeconds(r.Remaining))
	r.Version = e.backdatedVersion(seen, readAt, r.Timeout, r.Remaining)
	if e.announceIfUnchanged(seen, r) {
		e.refreshesSent.Add(1)
	}
}

// isNearDigestTime reports whether all nodes make digests at about this moment. A delayed refresh
// has a past version, and so changes past digests at once. Such a refresh must not be in
// flight while digests are made.
func isNearDigestTime(now uint64) bool {
	_, in := nextDigestTime(now)
	return in < refreshStepInterval/2 || in > digestInterval-refreshStepInterval/2
}
