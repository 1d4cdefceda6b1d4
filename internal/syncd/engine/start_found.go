package engine

import (
	"saru/conntable"
	"saru/internal/syncd/source"
)

// addFoundEntry adds an entry from a scan of the kernel's table to the mirror, and puts it on
// the queues q. Its version is older than that of any update that a kernel has reported.
func (e *Engine) addFoundEntry(k *source.Entry, q conntable.Queue) {
	if !e.shouldAnnounce(&k.Connection) {
		return
	}
	r := e.recordOfEntry(k)
	r.Version = conntable.IdleVersion(e.selfID, r.Timeout-r.Remaining)
	res := e.mirror.Apply(&r, q)
	if res.Outcome == conntable.Added {
		e.entriesFoundByScan.Add(1)
	}
	e.enqueue(res)
}

// lookupFoundEntry copies the mirror's entry of k to found. It reports whether that entry is known
// only from a scan of the local kernel.
func (e *Engine) lookupFoundEntry(k *conntable.Key, found *conntable.Record) bool {
	return e.mirror.Lookup(*k, found) && e.isFromLocalKernel(found) && isFoundVersion(found.Version)
}

// preferFoundEntry decides between the entry that the startup scan found in the kernel and r,
// a record of the same key that this node announced before it restarted. The kernel kept
// working meanwhile, so the found entry wins, even if the ports were reused. But an
// entry that is not current (isFoundEntryCurrent) does not win against a deletion or another real
// server. preferFoundEntry reports false in that case, and if nothing was found, as after a
// power cut.
func (e *Engine) preferFoundEntry(r *conntable.Record) bool {
	var found conntable.Record
	if !e.lookupFoundEntry(&r.Key, &found) {
		return false
	}
	conflicts, isCurrent := found.Dest != r.Dest || r.Deleted, e.isFoundEntryCurrent(&found, r)
	if conflicts && !isCurrent {
		return false
	}
	// runRefresher does not refresh entries that an earlier run only found.
	longer := isCurrent && isFoundVersion(r.Version) && found.Remaining > r.Remaining+minDeadlineExtension
	if !conflicts && found.State == r.State && !longer {
		e.mergeOutcomes[e.mirror.Apply(r, 0).Outcome].Add(1)
		if isCurrent {
			// runRefresher announces the new deadline.
			e.mirror.Extend(r.Key, found.Remaining)
		}
		return true
	}
	e.announceFoundEntry(r.Version, &found)
	return true
}

// hasNewerFoundEntry reports whether a peer's record r outranks a found entry by version, but
// is really older. That happens if local packets changed or extended the entry while syncd was
// down. The found entry is copied to found.
func (e *Engine) hasNewerFoundEntry(r, found *conntable.Record) bool {
	if r.Version.Node == e.selfID || !e.lookupFoundEntry(&r.Key, found) || r.Version.Compare(found.Version) <= 0 {
		return false
	}
	isChanged := r.Deleted || r.Dest != found.Dest || r.State != found.State
	isExtended := found.Remaining > r.Remaining+minDeadlineExtension
	return (isChanged || isExtended) && e.wasFoundEntryUsedAfter(found, r)
}

// wasFoundEntryUsedAfter reports whether a found entry saw a packet later than r did. An
// injected template cannot show that, because it got its full timeout (convertForKernel).
func (e *Engine) wasFoundEntryUsedAfter(found, r *conntable.Record) bool {
	now := e.clock.Now()
	return (!found.Template || found.Flags&conntable.FlagSync == 0) && sawPacketAfter(now, &found.Connection, found.Remaining, lastUseClock(now, r))
}

// isFoundEntryCurrent reports whether a found entry is at least as new as r, which an earlier run
// of this syncd announced. That is so if local packets created the entry, or have touched it
// since r. But a restored snapshot brings back entries whose clients have got another server since.
func (e *Engine) isFoundEntryCurrent(found, r *conntable.Record) bool {
	isIdleLonger := found.Timeout-found.Remaining > r.Timeout-r.Remaining+deadlineTolerance
	if isIdleLonger && !r.Deleted && found.Dest != r.Dest {
		return false
	}
	return found.Flags&conntable.FlagSync == 0 || e.wasFoundEntryUsedAfter(found, r)
}

// announceFoundEntry announces an entry from a scan of the kernel's table, with a version
// above old, which the peers have.
func (e *Engine) announceFoundEntry(old conntable.Version, found *conntable.Record) {
	seen := found.Version
	found.Version = e.backdatedVersion(old, e.clock.Now(), found.Timeout, found.Remaining)
	e.announceIfUnchanged(seen, found)
}

// updateFromScan merges the kernel's changes to k since an earlier run announced it. It does
// the work of preferFoundEntry for a record that arrived before the scan reached the entry.
func (e *Engine) updateFromScan(k *source.Entry, found, mirrored *conntable.Record) {
	if mirrored.State == k.State && e.isFoundEntryCurrent(found, mirrored) {
		e.mirror.Extend(k.Key, k.Remaining)
	}
	if mirrored.State == k.State || !e.isMirrored(&k.Connection) {
		return
	}
	mirrored.State = k.State
	mirrored.Remaining = k.Remaining
	mirrored.Timeout = max(k.Timeout, k.Remaining)
	e.announceSuperseding(mirrored.Version, mirrored)
}

// announceSuperseding announces r with the time of its last packet as version, or just above
// the mirror's version old if that is later.
func (e *Engine) announceSuperseding(old conntable.Version, r *conntable.Record) {
	r.Version = e.backdatedVersion(old, e.clock.Now(), r.Timeout, r.Remaining)
	res := e.mirror.Apply(r, e.localUpdateQueues())
	e.countAndTraceLocalUpdate(r, &res)
	e.enqueue(res)
}

// matchesFoundEntry reports whether r adds nothing to an entry that was found in the
// kernel at start.
func (e *Engine) matchesFoundEntry(r *conntable.Record, prev *conntable.Prev) bool {
	return isFoundVersion(prev.Version) && prev.Version.Node == e.selfID && prev.SameTo && !r.Deleted &&
		prev.State == r.State && r.Remaining <= prev.Remaining+minDeadlineExtension
}
