package engine

import (
	"hash/maphash"
	"time"

	"saru/conntable"
	"saru/internal/syncd/source"
	"saru/ipvs"
	"saru/ipvs/usersync"
)

// Reconcile repairs mirror and kernel after events may have been lost. The source's
// listener must already run, so that concurrent changes are not lost too.
//
// An entry that packets touched is announced if it is newer than the mirror's. An
// entry that was only injected yields to the mirror. With mark, the peers'
// untouched connections are all injected again: entries that the sync threads
// created do not report their first local packet.
func (e *Engine) Reconcile(k source.Dumper, mark bool) (source.Reconciled, error) {
	var out source.Reconciled
	before := e.versionAt(e.mono.now())
	seed := maphash.MakeSeed()
	// Of two keys with one hash the second may be missed, once in 2^64.
	seen := map[uint64]struct{}{}
	err := k.Dump(func(r *usersync.Record) error {
		if ipvs.IsBeat(&r.Connection) || e.clientless(&r.Connection) || !e.takes(&r.Connection) {
			return nil
		}
		source.KeyCall(&r.Connection)
		seen[maphash.Comparable(seed, r.Key)] = struct{}{}
		out.Entries++
		e.compare(r, mark, &out)
		return nil
	})
	if err != nil {
		return out, err
	}
	var missing []conntable.Key
	e.table.Each(func(r *conntable.Record) bool {
		_, there := seen[maphash.Comparable(seed, r.Key)]
		if !there && e.belongsInKernel(r) && r.Version.Compare(before) < 0 {
			missing = append(missing, r.Key)
		}
		return true
	})
	if finder, ok := k.(source.Finder); ok {
		err = e.confirmGone(finder, missing, &out)
	} else if len(missing) > 0 {
		err = e.confirmByDump(k, missing, before, &out)
	}
	return out, err
}

// confirmByDump is confirmGone for a source without lookups. A connection is absent if a
// second dump lacks it too, and no update of it arrived after the version before.
func (e *Engine) confirmByDump(k source.Dumper, missing []conntable.Key, before conntable.Version, out *source.Reconciled) error {
	gone := make(map[conntable.Key]bool, len(missing))
	for _, key := range missing {
		gone[key] = true
	}
	err := k.Dump(func(r *usersync.Record) error {
		if source.KeyCall(&r.Connection); gone[r.Key] {
			delete(gone, r.Key)
			e.compare(r, false, out)
		}
		return nil
	})
	if err != nil {
		return err
	}
	var mirrored conntable.Record
	now := time.Now()
	for key := range gone {
		if e.table.Lookup(key, &mirrored) && !mirrored.Deleted && mirrored.Version.Compare(before) < 0 {
			e.reconcileAbsence(&mirrored, now, out)
		}
	}
	return nil
}

// belongsInKernel reports whether the kernel should have an entry for r.
func (e *Engine) belongsInKernel(r *conntable.Record) bool {
	return !r.Deleted && r.Remaining > expiringAnyway && e.takes(&r.Connection) && (e.passedHere(r) || !e.lacksServer(r) && !ended(&r.Connection))
}

// reconcileAbsence ends or restores r, which the kernel lacked at the given time.
func (e *Engine) reconcileAbsence(r *conntable.Record, at time.Time, out *source.Reconciled) {
	if !e.readServicesSince(at) {
		return // The audit finds the entry.
	}
	switch fate := e.fateOf(r); {
	case fate == fateEnded:
		out.Gone++
		e.announceEnd(r)
	case fate == fateLost && e.restore(r):
		out.Reinjected++
	}
}

// confirmGone looks up each missing connection, and ends or restores it if the kernel
// really lacks it.
func (e *Engine) confirmGone(k source.Finder, missing []conntable.Key, out *source.Reconciled) error {
	var mirrored conntable.Record
	dumped := time.Now()
	for _, key := range missing {
		if !e.table.Lookup(key, &mirrored) || mirrored.Deleted {
			continue
		}
		asked := mirrored.Connection
		asked.Client = source.ClientOf(&key)
		r, there, err := k.Find(&asked)
		switch {
		case err != nil:
			return err
		case there:
			source.KeyCall(&r.Connection)
			e.compare(&r, false, out)
			continue
		}
		e.reconcileAbsence(&mirrored, dumped, out)
	}
	return nil
}

// compare reconciles one kernel entry with the mirror.
func (e *Engine) compare(k *usersync.Record, mark bool, out *source.Reconciled) {
	var m conntable.Record
	known := e.table.Lookup(k.Key, &m)
	touched := k.Packets > 0
	own := known && m.Version.Node == e.self && (touched || e.passedHere(&m))
	switch {
	case !known && (touched || k.Flags&conntable.FlagSync == 0), own && missed(k, &m):
		out.Updates++
		e.mergeEvent(k, e.lateVersion(m.Version, e.versionAt(k.Stamp).Clock, k.Timeout, k.Remaining))
	case !known || own:
	case touched && !e.Yields(k):
		out.Updates++
	case mark && !touched || m.Deleted || m.State != k.State || m.Dest != k.Dest:
		out.Reinjected++
		e.queueForKernel(&k.Key)
	}
}

// missed reports whether k has a change that the mirror's record m lacks.
func missed(k *usersync.Record, m *conntable.Record) bool {
	return m.Deleted || m.State != k.State || m.Dest != k.Dest || k.Remaining > m.Remaining+refreshSlack
}
