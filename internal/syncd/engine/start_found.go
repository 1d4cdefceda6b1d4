package engine

import (
	"saru/conntable"
	"saru/internal/syncd/source"
)

// addFound adds a kernel entry that the mirror lacks, and puts it on the queues q. Its
// version is older than that of any reported update.
func (e *Engine) addFound(k *source.Entry, q conntable.Queue) {
	if !e.shouldAnnounce(&k.Connection) {
		return
	}
	r := recordOfEntry(k)
	r.Version = conntable.IdleVersion(e.self, r.Timeout-r.Remaining)
	res := e.table.Apply(&r, q)
	if res.Outcome == conntable.Added {
		e.found.Add(1)
	}
	e.enqueue(res)
}

// lookupFound copies the mirror's entry of k to found. It reports whether that entry is known
// only from a scan of the local kernel.
func (e *Engine) lookupFound(k *conntable.Key, found *conntable.Record) bool {
	return e.table.Lookup(*k, found) && e.isFromLocalKernel(found) && isFoundVersion(found.Version)
}

// preferFoundEntry handles an earlier run's record r of an entry that was found at start. The
// kernel kept working meanwhile, so the found entry wins, even if the ports were reused. But
// an injected entry that no packet has touched since does not win against a deletion or
// another real server. preferFoundEntry reports false in that case, and if nothing was found,
// as after a power cut.
func (e *Engine) preferFoundEntry(r *conntable.Record) bool {
	var found conntable.Record
	if !e.lookupFound(&r.Key, &found) {
		return false
	}
	conflicts, isCurrent := found.Dest != r.Dest || r.Deleted, e.isFoundCurrent(&found, r)
	if conflicts && !isCurrent {
		return false
	}
	// runRefresher does not refresh entries that an earlier run only found.
	longer := isCurrent && isFoundVersion(r.Version) && found.Remaining > r.Remaining+refreshSlack
	if !conflicts && found.State == r.State && !longer {
		e.outcomes[e.table.Apply(r, 0).Outcome].Add(1)
		if isCurrent {
			// runRefresher announces the new deadline.
			e.table.Extend(r.Key, found.Remaining)
		}
		return true
	}
	e.announceFound(r.Version, &found)
	return true
}

// hasNewerFoundEntry reports whether a peer's record r outranks a found entry by version, but
// is really older. That happens if local packets changed or extended the entry while syncd was
// down. The found entry is copied to found.
func (e *Engine) hasNewerFoundEntry(r, found *conntable.Record) bool {
	return r.Version.Node != e.self && e.lookupFound(&r.Key, found) && r.Version.Compare(found.Version) > 0 &&
		(r.Deleted || r.Dest != found.Dest || r.State != found.State || found.Remaining > r.Remaining+refreshSlack) &&
		e.wasFoundUsedAfter(found, r)
}

// wasFoundUsedAfter reports whether a found entry saw a packet later than r did. An
// injected template cannot show that, because it got its full timeout (connForKernel).
func (e *Engine) wasFoundUsedAfter(found, r *conntable.Record) bool {
	now := e.clock.Now()
	return (!found.Template || found.Flags&conntable.FlagSync == 0) && sawPacketAfter(now, &found.Connection, found.Remaining, lastUseClock(now, r))
}

// isFoundCurrent reports whether a found entry is at least as new as r, which an earlier run
// of this syncd announced. That is so if local packets created the entry, or have touched it
// since r.
func (e *Engine) isFoundCurrent(found, r *conntable.Record) bool {
	return found.Flags&conntable.FlagSync == 0 || e.wasFoundUsedAfter(found, r)
}

// announceFound announces a found entry, superseding the peers' version old.
func (e *Engine) announceFound(old conntable.Version, found *conntable.Record) {
	seen := found.Version
	found.Version = e.lateVersion(old, e.clock.Now(), found.Timeout, found.Remaining)
	e.announceAgain(seen, found)
}

// updateFromScan merges the kernel's changes to k since an earlier run announced it. It does
// the work of preferFoundEntry for a record that arrived before the scan reached the entry.
func (e *Engine) updateFromScan(k *source.Entry, found, mirrored *conntable.Record) {
	if mirrored.State == k.State && e.isFoundCurrent(found, mirrored) {
		e.table.Extend(k.Key, k.Remaining)
	}
	if mirrored.State == k.State || !e.isMirrored(&k.Connection) {
		return
	}
	mirrored.State, mirrored.Remaining, mirrored.Timeout = k.State, k.Remaining, max(k.Timeout, k.Remaining)
	e.announceSuperseding(mirrored.Version, mirrored)
}

// announceSuperseding announces r as of its last packet, superseding the mirror's
// version old.
func (e *Engine) announceSuperseding(old conntable.Version, r *conntable.Record) {
	r.Version = e.lateVersion(old, e.clock.Now(), r.Timeout, r.Remaining)
	res := e.table.Apply(r, e.outQueues())
	e.noteLocalOutcome(r, &res)
	e.enqueue(res)
}

// matchesFoundEntry reports whether r adds nothing to an entry that was found in the
// kernel at start.
func (e *Engine) matchesFoundEntry(r *conntable.Record, prev *conntable.Prev) bool {
	return isFoundVersion(prev.Version) && prev.Version.Node == e.self && prev.SameTo && !r.Deleted &&
		prev.State == r.State && r.Remaining <= prev.Remaining+refreshSlack
}
