package engine

import (
	"saru/conntable"
	"saru/internal/syncd/source"
)

// addFound adds a kernel entry that the mirror lacks, and puts it on the queues q. Its
// version is older than that of any reported update.
func (e *Engine) addFound(k *source.Entry, q conntable.Queue) {
	if !e.announces(&k.Connection) {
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

// foundHere copies the mirror's entry of k to found. It reports whether that entry
// is known only from a scan of the local kernel.
func (e *Engine) foundHere(k *conntable.Key, found *conntable.Record) bool {
	return e.table.Lookup(*k, found) && e.passedHere(found) && found.Version.Clock < conntable.LiveClock
}

// keepFound handles an earlier run's record r of an entry that was found at start.
// The kernel kept working meanwhile, so its entry wins, even if the ports were
// reused. An injected entry that no packet has touched since does not win against a
// deletion or another real server. keepFound reports false in that case, and if
// nothing was found, as after a power cut.
func (e *Engine) keepFound(r *conntable.Record) bool {
	var found conntable.Record
	if !e.foundHere(&r.Key, &found) {
		return false
	}
	other, continues := found.Dest != r.Dest || r.Deleted, e.continues(&found, r)
	if other && !continues {
		return false
	}
	// refresh does not refresh entries that an earlier run only found.
	longer := continues && r.Version.Clock < conntable.LiveClock && found.Remaining > r.Remaining+refreshSlack
	if !other && found.State == r.State && !longer {
		e.outcomes[e.table.Apply(r, 0).Outcome].Add(1)
		if continues {
			e.table.Extend(r.Key, found.Remaining) // refresh announces it
		}
		return true
	}
	e.announceFound(r.Version, &found)
	return true
}

// kernelWentOn reports whether a peer's record r outranks a found entry by version,
// but is really older. That happens if local packets changed or extended the entry
// while syncd was down. It copies the entry to found.
func (e *Engine) kernelWentOn(r, found *conntable.Record) bool {
	return r.Version.Node != e.self && e.foundHere(&r.Key, found) && r.Version.Compare(found.Version) > 0 &&
		(r.Deleted || r.Dest != found.Dest || r.State != found.State || found.Remaining > r.Remaining+refreshSlack) &&
		e.usedAfter(found, r)
}

// usedAfter reports whether a found entry saw a packet later than r did. An
// injected template cannot show that, because it got its full timeout (forKernel).
func (e *Engine) usedAfter(found, r *conntable.Record) bool {
	now := e.clock.Now()
	return (!found.Template || found.Flags&conntable.FlagSync == 0) && usedSince(now, &found.Connection, found.Remaining, usedAt(now, r))
}

// continues reports whether an entry found in the kernel is at least as new as r, which
// an earlier run of this syncd announced: packets made the entry, or came to it since.
func (e *Engine) continues(found, r *conntable.Record) bool {
	return found.Flags&conntable.FlagSync == 0 || e.usedAfter(found, r)
}

// announceFound announces a found entry, superseding the peers' version old.
func (e *Engine) announceFound(old conntable.Version, found *conntable.Record) {
	seen := found.Version
	found.Version = e.lateVersion(old, e.clock.Now(), found.Timeout, found.Remaining)
	e.announceAgain(seen, found)
}

// updateFromScan merges the kernel's changes to k since an earlier run announced it. It
// is keepFound for a record that arrived before the scan reached the entry.
func (e *Engine) updateFromScan(k *source.Entry, found, mirrored *conntable.Record) {
	if mirrored.State == k.State && e.continues(found, mirrored) {
		e.table.Extend(k.Key, k.Remaining)
	}
	if mirrored.State == k.State || !e.takes(&k.Connection) {
		return
	}
	mirrored.State, mirrored.Remaining, mirrored.Timeout = k.State, k.Remaining, max(k.Timeout, k.Remaining)
	e.announceInstead(mirrored.Version, mirrored)
}

// announceInstead announces r as of its last packet, superseding the mirror's
// version old.
func (e *Engine) announceInstead(old conntable.Version, r *conntable.Record) {
	r.Version = e.lateVersion(old, e.clock.Now(), r.Timeout, r.Remaining)
	res := e.table.Apply(r, e.outQueues())
	e.merged(r, &res)
	e.enqueue(res)
}

// kernelKnows reports whether r adds nothing to an entry that was found in the
// kernel at start.
func (e *Engine) kernelKnows(r *conntable.Record, prev *conntable.Prev) bool {
	return prev.Version.Clock < conntable.LiveClock && prev.Version.Node == e.self && prev.SameTo && !r.Deleted &&
		prev.State == r.State && r.Remaining <= prev.Remaining+refreshSlack
}
