package arp

import (
	"sync/atomic"
	"time"
)

// A priority says how long an ARP frame can wait.
type priority uint8

const (
	// paced frames are repeats and routine questions. They use only the gaps between other frames.
	paced priority = iota
	// prompt frames go at once, but leave room for a takeover.
	prompt
	// urgent frames are those on which a takeover depends.
	urgent
	// mandatory frames are counted, and never refused.
	mandatory
)

const (
	// maxFramesPerSecond leaves room for the kernel's frames. Switches that inspect ARP commonly
	// disable a port at fifteen.
	//
	// A port can still exceed this rate. A lasting bad link causes ten link checks a second, on top of
	// the frames of a takeover or of checkd's path check. Beside a listed director with another key,
	// each virtual IP is asked for three times in 0.6 s.
	maxFramesPerSecond = 12
	// reservedForTakeover is the number of addresses that can be announced at once within the budget.
	reservedForTakeover = 5
	// pacedGap exceeds the time between two hurried link checks, which need nearly the whole budget.
	pacedGap = 150 * time.Millisecond
	// budgetRetryInterval is how often a refused frame is tried again.
	budgetRetryInterval = 20 * time.Millisecond
)

// A budget limits the ARP frames of one interface. It has no lock, because the engines use it.
type budget struct {
	// sentAt has the times of the last frames, and count is the number of all frames.
	sentAt [maxFramesPerSecond]instant
	count  atomic.Uint64
	// lastOptionalAt is the time of the last frame that was not mandatory.
	lastOptionalAt instant
}

// take reports whether a frame may be sent now, and counts it if so.
func (b *budget) take(now time.Duration, p priority) bool {
	for {
		count := b.count.Load()
		if !b.hasRoom(now, count, p) {
			return false
		}
		if !b.count.CompareAndSwap(count, count+1) {
			continue
		}
		b.sentAt[count%maxFramesPerSecond].set(now)
		if p != mandatory {
			b.lastOptionalAt.set(now)
		}
		return true
	}
}

func (b *budget) hasRoom(now time.Duration, count uint64, p priority) bool {
	ageOf := func(framesAgo uint64) time.Duration {
		return now - b.sentAt[(count+maxFramesPerSecond-framesAgo)%maxFramesPerSecond].get()
	}
	switch {
	case p == mandatory:
		return true
	case now-b.lastOptionalAt.get() > time.Second:
		// The link checks of a lasting fault must not silence everything else.
		return true
	case p == urgent:
		return ageOf(maxFramesPerSecond) > time.Second
	case p == paced && ageOf(1) < pacedGap:
		return false
	}
	return ageOf(maxFramesPerSecond-reservedForTakeover) > time.Second
}

// An instant is a time on an agent's clock, for concurrent use. The zero value is long ago.
type instant struct{ nanoseconds atomic.Int64 }

func (i *instant) get() time.Duration  { return time.Duration(i.nanoseconds.Load()) }
func (i *instant) set(t time.Duration) { i.nanoseconds.Store(int64(t)) }

// renew sets i to now if it has at least the given age, and reports whether this caller has done so.
func (i *instant) renew(now, age time.Duration) bool {
	last := i.get()
	return now-last >= age && i.nanoseconds.CompareAndSwap(int64(last), int64(now))
}
