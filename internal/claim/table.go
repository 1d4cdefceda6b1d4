package claim

import (
	"time"

	"saru/partition"
)

// A Filter is a content of the kernel's table.
type Filter struct {
	// Open are the buckets whose new flows the kernel admits.
	Open partition.Set
	// Established are the buckets whose established flows it admits. That needs a lease, but no grant.
	Established partition.Set
}

// A table is what a Holder knows of the kernel's table, and of its pending change.
type table struct {
	// open are the buckets that may be open. During an Apply these are both the old and the new ones.
	open partition.Set
	// readBack is the content that the caller last read from the kernel.
	readBack Filter
	// isUnknown is set if the last reading has failed.
	isUnknown bool
	// pending is what the last Apply asked for. isApplying is set until that is answered.
	pending    Filter
	isApplying bool
	// closing are the buckets that must be closed, whatever the assignment is.
	closing partition.Set
	// isClosingAll is set while the whole table must be closed.
	isClosingAll bool
}

// Open returns the buckets whose new flows the kernel may admit.
func (h *Holder) Open() partition.Set { return h.table.open }

// HasOpen reports whether there are any.
func (h *Holder) HasOpen() bool { return !h.table.open.Empty() }

// HoldsBuckets reports whether the kernel may admit any packet, and so needs a lease.
func (h *Holder) HoldsBuckets() bool { return h.HasOpen() || !h.table.readBack.Established.Empty() }

// ReadBack returns the content that was last read from the kernel.
func (h *Holder) ReadBack() Filter { return h.table.readBack }

// IsUnknown reports whether the last reading has failed.
func (h *Holder) IsUnknown() bool { return h.table.isUnknown }

// IsApplying reports whether an Apply is yet to be answered.
func (h *Holder) IsApplying() bool { return h.table.isApplying }

// Pending returns what that Apply asks for.
func (h *Holder) Pending() Filter { return h.table.pending }

// Closing returns the buckets for which Close was called, and that may still be open.
func (h *Holder) Closing() partition.Set { return h.table.closing }

// IsClosingAll reports whether CloseAll is in force.
func (h *Holder) IsClosingAll() bool { return h.table.isClosingAll }

// IsKnownClosed reports whether the table was read back empty, and no Apply is under way.
func (h *Holder) IsKnownClosed() bool {
	return !h.HoldsBuckets() && !h.table.isApplying && !h.table.isUnknown
}

// IsSurelyOpen reports whether the bucket b was read back open, and is not about to be closed.
func (h *Holder) IsSurelyOpen(b int) bool {
	t := &h.table
	switch {
	case t.isUnknown, !t.readBack.Open.Has(b):
		return false
	case t.isClosingAll, t.closing.Has(b):
		return false
	}
	return !t.isApplying || t.pending.Open.Has(b)
}

// Close makes the next Apply close the buckets (rule H4). It reports whether that is news for any of them.
func (h *Holder) Close(buckets partition.Set) bool {
	if h.table.closing.Contains(buckets) {
		return false
	}
	h.table.closing = h.table.closing.Union(buckets)
	h.VoidGrants()
	return true
}

// CloseAll makes each Apply close the whole table, until FinishCloseAll.
func (h *Holder) CloseAll() {
	h.table.isClosingAll = true
	h.VoidGrants()
}

// FinishCloseAll ends CloseAll if the table is known to be closed, and reports whether it did.
func (h *Holder) FinishCloseAll() bool {
	if !h.table.isClosingAll || !h.IsKnownClosed() {
		return false
	}
	h.table.isClosingAll = false
	return true
}

// A Change is what the caller wants of the table.
type Change struct {
	// Gain are the buckets to open. Only those count that CollectGrants has just returned.
	Gain partition.Set
	// Release are the buckets to close for new flows.
	Release partition.Set
	// AlsoEstablished are the buckets whose established flows to admit besides the open ones.
	AlsoEstablished partition.Set
}

// Apply returns the content that the caller must write to the kernel, and then report with RecordReadBack
// or RecordFailedReadBack. ok is false if the table has that content, or if another Apply is under way.
func (h *Holder) Apply(now time.Duration, c *Change) (next Filter, ok bool) {
	t := &h.table
	if t.isApplying {
		return next, false
	}
	if !t.isClosingAll {
		next.Open = t.open.Minus(c.Release).Minus(t.closing).Union(c.Gain.Intersect(h.granted))
		next.Established = next.Open.Union(c.AlsoEstablished)
	}
	h.granted = partition.Set{}
	if next == t.readBack && !t.isUnknown {
		t.closing = t.closing.Intersect(t.open)
		return next, false
	}
	t.isApplying = true
	t.pending = next
	h.noteFirstBucket(now)
	t.open = t.open.Union(next.Open)
	return next, true
}

// RecordReadBack ends an Apply with the content that the caller then read from the kernel.
func (h *Holder) RecordReadBack(now time.Duration, f *Filter) {
	t := &h.table
	t.isApplying = false
	t.isUnknown = false
	h.noteFirstBucket(now)
	t.readBack = *f
	t.open = f.Open
	if !f.Open.Contains(t.closing) {
		// Only a heartbeat that is armed after the close may renew the lease.
		h.VoidGrants()
	}
	t.closing = t.closing.Intersect(f.Open)
}

// RecordFailedReadBack ends an Apply whose outcome is unknown.
func (h *Holder) RecordFailedReadBack() {
	h.table.isApplying = false
	h.table.isUnknown = true
}

// RecordEmptyTable records that the caller has replaced the table by a closed one. No Apply may be under way.
func (h *Holder) RecordEmptyTable(now time.Duration) {
	h.noteFirstBucket(now)
	h.table.readBack = Filter{}
	h.table.open = partition.Set{}
}

// noteFirstBucket must be called before the held buckets change.
func (h *Holder) noteFirstBucket(now time.Duration) {
	if !h.HoldsBuckets() {
		h.heldSince = now
	}
}
