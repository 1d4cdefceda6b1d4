package conntable

import (
	"math/bits"
	"time"
)

const (
	wheelSlots = 1024
	wheelTick  = time.Second
)

// A wheel finds expired entries (G. Varghese and T. Lauck, "Hashed and Hierarchical Timing
// Wheels"). Slot n lists the entries to check in the next second s with s % wheelSlots == n.
//
// An extended entry stays in its slot until that is due. So a refresh, by far the
// most frequent change, touches no neighbour. Only an earlier deadline moves an
// entry at once. A deadline more than one turn away waits in the turn's last slot,
// and moves on from there.
type wheel struct {
	heads [wheelSlots]uint32
	// occupied has bit n set if slot n is not empty.
	occupied [wheelSlots / 64]uint64
	// doneSecond is the last second that was processed.
	doneSecond int64
}

// wheelSecond returns the first second by which deadline has passed.
func wheelSecond(deadline time.Duration) int64 {
	return int64((deadline + wheelTick - 1) / wheelTick)
}

// ensureDueBy ensures that entry id, which is on the wheel, is checked no later than the
// second of deadline.
func (w *wheel) ensureDueBy(entries *arena[entry], id uint32, deadline time.Duration) {
	wake := w.doneSecond + 1 + (int64(entries.at(id).wheelSlot)-(w.doneSecond+1))&(wheelSlots-1)
	if wheelSecond(deadline) < wake {
		w.remove(entries, id)
		w.add(entries, id, deadline)
	}
}

// add puts entry id on the wheel.
func (w *wheel) add(entries *arena[entry], id uint32, deadline time.Duration) {
	slot := min(max(wheelSecond(deadline), w.doneSecond+1), w.doneSecond+wheelSlots) & (wheelSlots - 1)
	e := entries.at(id)
	e.wheelSlot, e.wheelPrev, e.wheelNext = uint16(slot), 0, w.heads[slot]
	if e.wheelNext != 0 {
		entries.at(e.wheelNext).wheelPrev = id
	}
	w.heads[slot] = id
	w.occupied[slot/64] |= 1 << (slot % 64)
}

// remove takes entry id off the wheel.
func (w *wheel) remove(entries *arena[entry], id uint32) {
	e := entries.at(id)
	if e.wheelNext != 0 {
		entries.at(e.wheelNext).wheelPrev = e.wheelPrev
	}
	if e.wheelPrev != 0 {
		entries.at(e.wheelPrev).wheelNext = e.wheelNext
		return
	}
	w.heads[e.wheelSlot] = e.wheelNext
	if e.wheelNext == 0 {
		w.occupied[e.wheelSlot/64] &^= 1 << (e.wheelSlot % 64)
	}
}

// firstDue returns an entry whose slot is due, or 0. The entry stays on the wheel.
func (w *wheel) firstDue(now time.Duration) uint32 {
	last := int64(now / wheelTick)
	// One turn visits every slot, so a longer pause needs no more.
	w.doneSecond = max(w.doneSecond, last-wheelSlots)
	for w.doneSecond < last {
		if id := w.heads[(w.doneSecond+1)&(wheelSlots-1)]; id != 0 {
			return id
		}
		w.doneSecond++
	}
	return 0
}

// earliest returns an entry of the slot that comes first, or 0 if the wheel is
// empty.
func (w *wheel) earliest() uint32 {
	from := int(w.doneSecond+1) & (wheelSlots - 1)
	for i := range len(w.occupied) + 1 {
		n := (from/64 + i) % len(w.occupied)
		set := w.occupied[n]
		switch i {
		case 0:
			set &= ^uint64(0) << (from % 64)
		case len(w.occupied):
			set &= 1<<(from%64) - 1
		}
		if set != 0 {
			return w.heads[n*64+bits.TrailingZeros64(set)]
		}
	}
	return 0
}
