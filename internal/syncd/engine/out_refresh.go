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
//     mirror's entry (conntable.Table.Hear).
//   - An extended entry is announced when the peers' copy falls below half, even if
//     no further packet arrives.
//
// If the owner fails, peers may therefore expire an active connection up to half
// its timeout early. A connection that was idle for half its timeout expires on the
// peers when it does on the owner, to within the constant exact.
//
// The peers' deadline is not stored: it is version plus timeout.

const (
	// refreshRound is the shortest duration of one scan for due refreshes. A scan
	// covers at most refreshRate entries a second.
	refreshRound = api.ShortestRound
	refreshRate  = 100_000
	refreshStep  = 100 * time.Millisecond
	// refreshLeast is the shortest timeout whose refreshes may be suppressed.
	refreshLeast = 4 * refreshRound
)

// roundTime returns the duration of a scan over entries, tombstones included.
func roundTime(entries int) time.Duration {
	return max(refreshRound, time.Duration(entries)*time.Second/refreshRate)
}

// suppressFrom returns the shortest timeout whose refreshes are suppressed in a mirror
// of this size. A scan must fit into half of it.
func suppressFrom(entries int) time.Duration { return max(refreshLeast, 2*roundTime(entries)) }

// leftOnPeers returns the time left on the peers' copy of our entry r.
func (e *Engine) leftOnPeers(r *conntable.Record) time.Duration {
	age := int64(e.clock.Now() - r.Version.Clock)
	return r.Timeout - time.Duration(age)*time.Microsecond
}

// refresh scans the mirror until ctx ends, and refreshes entries before peers
// would expire them.
func (e *Engine) refresh(ctx context.Context) error {
	recs := make([]conntable.Record, 512)
	var c conntable.Cursor
	steps := 0
	for task.Pause(ctx, refreshStep) {
		steps++
		e.noteSleep()
		if digestsNear(e.clock.Now()) {
			continue
		}
		left := steps * e.refreshShare()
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

// refreshShare returns how many entries to scan in one step.
func (e *Engine) refreshShare() int {
	const perSecond = int(time.Second / refreshStep)
	return min(e.entries()/int(refreshRound/refreshStep)+1, refreshRate/perSecond)
}

// refreshIfDue announces r if its refresh is due. The version is the time of its last
// packet (version_late.go).
func (e *Engine) refreshIfDue(r *conntable.Record) {
	if r.Deleted || !e.announcedHere(r) || r.Timeout < refreshLeast {
		return
	}
	left := e.leftOnPeers(r)
	if left >= r.Timeout/2 || r.Remaining <= max(left, 0)+exact {
		return
	}
	seen := r.Version
	r.Timeout = max(r.Timeout, wholeSeconds(r.Remaining))
	r.Version = e.lateVersion(seen, e.clock.Now(), r.Timeout, r.Remaining)
	if e.announceAgain(seen, r) {
		e.refreshed.Add(1)
	}
}

// digestsNear reports whether all nodes make digests at about this moment. A
// delayed refresh has a past version and so changes past digests at once. It must
// not be in flight while they are made.
func digestsNear(now uint64) bool {
	_, in := nextDigest(now)
	return in < refreshStep/2 || in > digestEvery-refreshStep/2
}
