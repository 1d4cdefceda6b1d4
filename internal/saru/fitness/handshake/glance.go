package handshake

import (
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/sock"
)

const (
	// A machine is busy from busyPacketRate packets a second. The sampler then listens only for the
	// first glanceTime of each round, because even a filter that does nothing costs each packet some time.
	busyPacketRate = 2000
	glanceTime     = RoundInterval / 10
	// watchTime is how long the sampler listens without a pause when it has a reason. By then a Ledger
	// has seen clients fail.
	watchTime = (maxAge + 2) * RoundInterval
	// After maxWatchInterval it does so without a reason, since glances hide one service behind another.
	maxWatchInterval = 2 * time.Minute
)

// WatchClosely makes the sampler listen without a pause for some seconds, however busy the machine is.
func (s *Sampler) WatchClosely() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watchUntil = time.Now().Add(watchTime)
	s.setPausedLocked(false)
}

// beginRoundLocked ends a pause, and on a busy machine plans the next. Only the first call of a round counts.
func (s *Sampler) beginRoundLocked(now time.Time) {
	listened := now.Sub(s.roundBeganAt)
	if listened < RoundInterval/2 {
		return
	}
	if s.isPaused {
		listened = glanceTime
	}
	packets := s.wordAt(packetCountOffset).Swap(0)
	s.roundBeganAt = now
	s.setPausedLocked(false)
	if float64(packets) >= busyPacketRate*min(listened.Seconds(), 1) {
		time.AfterFunc(glanceTime, s.endGlance)
	}
}

// endGlance pauses until the next round. A glance cannot tell a failed handshake from a slow one, so
// the sampler listens on if this is the first glance at which clients come and none is served.
func (s *Sampler) endGlance() {
	s.mu.Lock()
	defer s.mu.Unlock()
	isAnyWaiting, isAnyServed := false, false
	s.visitSlotsLocked(func(_, _ int, sample Sample) (keeps bool) {
		isAnyWaiting = isAnyWaiting || sample.State == Waiting
		isAnyServed = isAnyServed || sample.isServed()
		return true
	})
	now := time.Now()
	if now.Before(s.watchUntil) {
		return
	}
	hasCeasedToServe := s.hasGlanceSeenService && isAnyWaiting && !isAnyServed
	if isAnyWaiting || isAnyServed {
		s.hasGlanceSeenService = isAnyServed
	}
	if hasCeasedToServe || now.Sub(s.watchUntil) >= maxWatchInterval {
		s.watchUntil = now.Add(watchTime)
		return
	}
	s.setPausedLocked(true)
	// The ends of these handshakes will not be seen.
	s.visitSlotsLocked(func(_, _ int, sample Sample) (keeps bool) { return sample.State != Waiting })
}

// setPausedLocked takes the socket out of the packets' way, or puts it back. A packet socket cannot be
// unbound, so it pauses at a protocol that never comes. After an error the next round tries again.
func (s *Sampler) setPausedLocked(isPaused bool) {
	if s.vipsByShare == nil || isPaused == s.isPaused {
		return
	}
	at := unix.SockaddrLinklayer{Protocol: sock.NetworkOrder(unix.ETH_P_ALL)}
	if isPaused {
		at = unix.SockaddrLinklayer{Protocol: sock.NetworkOrder(unix.ETH_P_LOOP), Ifindex: loopbackIndex}
	}
	if unix.Bind(s.socket, &at) == nil {
		s.isPaused = isPaused
	}
}
