package conntable

import (
	"math/bits"
	"time"
)

const (
	wheelSlots        = 1024
	wheelSlotDuration = time.Second
)

// A timerWheel finds expired entries (G. Varghese and T. Lauck, "Hashed and Hierarchical
// Timing Wheels"). Slot n lists the entries to check in the next second s with s % wheelSlots
// == n.
//
// An entry whose deadline is extended stays in its slot until that is due. So a refresh, by
// far the most frequent change, relinks no list. Only an earlier deadline moves an entry at
// once. A deadline more than one turn of the wheel away waits in the turn's last slot, and
// moves on from there.
type timerWheel struct {
	firstEntryBySlot [wheelSlots]uint32
	// nonEmptySlots has bit n set if slot n is not empty.
	nonEmptySlots [wheelSlots / 64]uint64
	// lastProcessedSecond is the last second that was processed.
	lastProcessedSecond int64
}

// deadlineSecond returns the first second by which deadline has passed.
func deadlineSecond(deadline time.Duration) int64 {
	return int64((deadline + wheelSlotDuration - 1) / wheelSlotDuration)
}

// ensureDueBy ensures that e, which has this id and is on the wheel, is checked no later than the
// second of deadline.
func (w *timerWheel) ensureDueBy(entries *arena[entry], e *entry, id uint32, deadline time.Duration) {
	wake := w.lastProcessedSecond + 1 + (int64(e.wheelSlot)-(w.lastProcessedSecond+1))&(wheelSlots-1)
	if deadlineSecond(deadline) < wake {
		w.remove(entries, e)
		w.add(entries, e, id, deadline)
	}
}

// add puts e, which has this id, on the wheel.
func (w *timerWheel) add(entries *arena[entry], e *entry, id uint32, deadline time.Duration) {
	slot := min(max(deadlineSecond(deadline), w.lastProcessedSecond+1), w.lastProcessedSecond+wheelSlots) & (wheelSlots - 1)
	e.wheelSlot = uint16(slot)
	e.wheelPrev = 0
	e.wheelNext = w.firstEntryBySlot[slot]
	if e.wheelNext != 0 {
		entries.at(e.wheelNext).wheelPrev = id
	}
	w.firstEntryBySlot[slot] = id
	w.nonEmptySlots[slot/64] |= 1 << (slot % 64)
}

// remove takes e off the wheel.
func (w *timerWheel) remove(entries *arena[entry], e *entry) {
	if e.wheelNext != 0 {
		entries.at(e.wheelNext).wheelPrev = e.wheelPrev
	}
	if e.wheelPrev != 0 {
		entries.at(e.wheelPrev).wheelNext = e.wheelNext
		return
	}
	w.firstEntryBySlot[e.wheelSlot] = e.wheelNext
	if e.wheelNext == 0 {
		w.nonEmptySlots[e.wheelSlot/64] &^= 1 << (e.wheelSlot % 64)
	}
}

// firstDueEntry returns an entry whose slot is due, or 0. The entry stays on the wheel.
func (w *timerWheel) firstDueEntry(now time.Duration) uint32 {
	last := int64(now / wheelSlotDuration)
	// One turn visits every slot, so a longer pause needs no more.
	w.lastProcessedSecond = max(w.lastProcessedSecond, last-wheelSlots)
	for w.lastProcessedSecond < last {
		if id := w.firstEntryBySlot[(w.lastProcessedSecond+1)&(wheelSlots-1)]; id != 0 {
			return id
		}
		w.lastProcessedSecond++
	}
	return 0
}

// earliestEntry returns an entry of the slot that comes first, or 0 if the wheel is
// empty.
func (w *timerWheel) earliestEntry() uint32 {
	from := int(w.lastProcessedSecond+1) & (wheelSlots - 1)
	for i := range len(w.nonEmptySlots) + 1 {
		n := (from/64 + i) % len(w.nonEmptySlots)
		set := w.nonEmptySlots[n]
		switch i {
		case 0:
			set &= ^uint64(0) << (from % 64)
		case len(w.nonEmptySlots):
			set &= 1<<(from%64) - 1
		}
		if set != 0 {
			return w.firstEntryBySlot[n*64+bits.TrailingZeros64(set)]
		}
	}
	return 0
}
