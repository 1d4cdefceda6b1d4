package engine

import (
	"hash/maphash"
	"time"

	"saru/conntable"
	"saru/internal/base/task"
	"saru/internal/syncd/source"
	"saru/ipvs"
	"saru/ipvs/usersync"
)

// Reconcile repairs mirror and kernel after events may have been lost. The source's
// listener must already run, so that concurrent changes are not lost too.
//
// An entry that packets touched is announced if it is newer than the mirror's. An entry that
// was only injected is overwritten from the mirror. With reinjectAll, the peers' untouched
// connections are all injected again, because entries that the sync threads created do not
// report their first local packet.
func (e *Engine) Reconcile(k source.TableDumper, reinjectAll bool) (source.ReconcileResult, error) {
	var out source.ReconcileResult
	before := e.versionAt(e.kernelClock.now())
	seed := maphash.MakeSeed()
	// If two keys have the same hash, the second may be missed. The chance is one in 2^64.
	seen := map[uint64]struct{}{}
	var yielder task.Yielder
	err := k.Dump(func(r *usersync.Record) error {
		yielder.Step()
		if ipvs.IsBeat(&r.Connection) || e.hasNoClient(&r.Connection) || !e.isMirrored(&r.Connection) {
			return nil
		}
		source.ToMirrorForm(&r.Connection)
		seen[maphash.Comparable(seed, r.Key)] = struct{}{}
		out.KernelEntries++
		e.reconcileEntry(r, reinjectAll, &out)
		return nil
	})
	if err != nil {
		return out, err
	}
	var missing []conntable.Key
	e.forEachRecord(func(r *conntable.Record) bool {
		_, there := seen[maphash.Comparable(seed, r.Key)]
		if !there && e.belongsInKernel(r) && r.Version.Compare(before) < 0 {
			missing = append(missing, r.Key)
		}
		return true
	})
	if finder, ok := k.(source.EntryFinder); ok {
		err = e.confirmMissingByLookup(finder, missing, &out)
	} else if len(missing) > 0 {
		err = e.confirmMissingByDump(k, missing, before, &out)
	}
	return out, err
}

// confirmMissingByDump is confirmMissingByLookup for a source without lookups. A connection is
// absent if a second dump lacks it too, and its version is still older than before.
func (e *Engine) confirmMissingByDump(k source.TableDumper, missing []conntable.Key, before conntable.Version, out *source.ReconcileResult) error {
	gone := make(map[conntable.Key]bool, len(missing))
	var yielder task.Yielder
	for _, key := range missing {
		yielder.Step()
		gone[key] = true
	}
	err := k.Dump(func(r *usersync.Record) error {
		yielder.Step()
		source.ToMirrorForm(&r.Connection)
		if gone[r.Key] {
			delete(gone, r.Key)
			e.reconcileEntry(r, false, out)
		}
		return nil
	})
	if err != nil {
		return err
	}
	var mirrored conntable.Record
	now := time.Now()
	for key := range gone {
		yielder.Step()
		if e.mirror.Lookup(key, &mirrored) && !mirrored.Deleted && mirrored.Version.Compare(before) < 0 {
			e.reconcileAbsence(&mirrored, now, out)
		}
	}
	return nil
}

// belongsInKernel reports whether the kernel should have an entry for r: r is alive, not about
// to expire, and either came from this kernel or can be injected.
func (e *Engine) belongsInKernel(r *conntable.Record) bool {
	if r.Deleted || r.Remaining <= negligibleTimeLeft || !e.isMirrored(&r.Connection) {
		return false
	}
	return e.isFromLocalKernel(r) || !e.kernelLacksServer(r) && !hasEnded(&r.Connection)
}

// reconcileAbsence handles a record r that the kernel's table lacked at the given time: it
// announces the connection's end, or injects r again if the entry was lost.
func (e *Engine) reconcileAbsence(r *conntable.Record, at time.Time, out *source.ReconcileResult) {
	if !e.ensureServicesReadSince(at) {
		// The next audit pass will handle the entry.
		return
	}
	switch cause := e.causeOfAbsence(r); {
	case cause == absentBecauseEnded:
		out.ConnsEnded++
		e.announceEnd(r)
	case cause == absentBecauseLost && e.restoreToKernel(r):
		out.ConnsReinjected++
	}
}

// confirmMissingByLookup looks up each missing connection, and ends or restores it if the kernel
// really lacks it.
func (e *Engine) confirmMissingByLookup(k source.EntryFinder, missing []conntable.Key, out *source.ReconcileResult) error {
	var mirrored conntable.Record
	dumped := time.Now()
	var yielder task.Yielder
	for _, key := range missing {
		yielder.Step()
		if !e.mirror.Lookup(key, &mirrored) || mirrored.Deleted {
			continue
		}
		query := mirrored.Connection
		query.Client = source.KernelClient(&key)
		r, there, err := k.Find(&query)
		switch {
		case err != nil:
			return err
		case there:
			source.ToMirrorForm(&r.Connection)
			e.reconcileEntry(&r, false, out)
			continue
		}
		e.reconcileAbsence(&mirrored, dumped, out)
	}
	return nil
}

// reconcileEntry compares the kernel's entry k with the mirror. It announces k if that is
// newer, and injects the mirror's record if that is newer.
func (e *Engine) reconcileEntry(k *usersync.Record, reinjectAll bool, out *source.ReconcileResult) {
	var m conntable.Record
	known := e.mirror.Lookup(k.Key, &m)
	touched := k.Packets > 0
	own := known && m.Version.Node == e.selfID && (touched || e.isFromLocalKernel(&m))
	differs := m.Deleted || m.State != k.State || m.Dest != k.Dest
	switch {
	case touched && e.isLeftOut(&k.Connection, &m, known):
	case !known && (touched || k.Flags&conntable.FlagSync == 0), own && hasUnmirroredChange(k, &m):
		out.UpdatesAnnounced++
		e.mergeEvent(k, e.backdatedVersion(m.Version, e.versionAt(k.Stamp).Clock, k.Timeout, k.Remaining))
	case !known || own:
	case touched && !e.MayOverwrite(k):
		out.UpdatesAnnounced++
	case differs, reinjectAll && !touched:
		out.ConnsReinjected++
		e.queueForKernel(&k.Key)
	}
}

// hasUnmirroredChange reports whether k has a change that the mirror's record m lacks.
func hasUnmirroredChange(k *usersync.Record, m *conntable.Record) bool {
	// An active connection's next report will bring so small a change.
	unreported := min(k.Timeout/4, maxReportPeriod)
	return m.Deleted || m.State != k.State || m.Dest != k.Dest || k.Remaining > m.Remaining+max(minDeadlineExtension, unreported)
}
