package conntable

import "time"

// Absurd is the former name of InvalidVersion.
//
// Deprecated: Use InvalidVersion.
const Absurd = InvalidVersion

// Outcomes is the former name of NumOutcomes.
//
// Deprecated: Use NumOutcomes.
const Outcomes = NumOutcomes

// Owned is the former name of OwnedCounts.
//
// Deprecated: Use OwnedCounts.
type Owned = OwnedCounts

// Retell is the former name of CompareAndApply.
//
// Deprecated: Use CompareAndApply.
func (t *Table) Retell(seen Version, r *Record, q Queue) Result { return t.CompareAndApply(seen, r, q) }

// Hear is the former name of ApplyLocal.
//
// Deprecated: Use ApplyLocal.
func (t *Table) Hear(r *Record, q Queue, minTimeout time.Duration) Result {
	return t.ApplyLocal(r, q, minTimeout)
}

// HearAll is the former name of ApplyAllLocal.
//
// Deprecated: Use ApplyAllLocal.
func (t *Table) HearAll(b *Batch, recs []Record, q Queue, minTimeout time.Duration) []Result {
	return t.ApplyAllLocal(b, recs, q, minTimeout)
}

// Shed is the former name of Evictions.
//
// Deprecated: Use Evictions.
func (t *Table) Shed() uint64 { return t.Evictions() }

// Slept is the former name of NoteSuspend.
//
// Deprecated: Use NoteSuspend.
func (t *Table) Slept(d time.Duration) { t.NoteSuspend(d) }

// Ranked is the former name of RankedCursor.
//
// Deprecated: Use RankedCursor.
func (t *Table) Ranked() Cursor { return t.RankedCursor() }

// Queue is the former name of Enqueue.
//
// Deprecated: Use Enqueue.
func (t *Table) Queue(k Key, q Queue) (ref Ref, queued Queue) { return t.Enqueue(k, q) }

// Owned is the former name of CountOwned.
//
// Deprecated: Use CountOwned.
func (t *Table) Owned(node NodeID) OwnedCounts { return t.CountOwned(node) }

// KeepEnds is the former name of SetKeepEndMarkers.
//
// Deprecated: Use SetKeepEndMarkers.
func (t *Table) KeepEnds(keep bool) { t.SetKeepEndMarkers(keep) }

// Turn is the former name of ResetShared.
//
// Deprecated: Use ResetShared.
func (c *Clock) Turn() { c.ResetShared() }
