package handshake

import (
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/sock"
)

// WatchClosely makes the sampler listen without a pause for some seconds, however busy the machine is.
func (s *Sampler) WatchClosely() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pacer.watch(time.Now())
	s.setPausedLocked(false)
}

// beginRoundLocked ends a pause, and on a busy machine plans the next. Only the first call of a round counts.
func (s *Sampler) beginRoundLocked(now time.Time) {
	listened := now.Sub(s.roundBeganAt)
	if listened < RoundInterval/2 {
		return
	}
	if s.isPaused {
		if listened.Round(RoundInterval) < s.glanceLength*(RoundInterval/glanceTime) {
			return
		}
		listened = s.glanceLength
	}
	packets := s.wordAt(packetCountOffset).Swap(0)
	s.roundBeganAt = now
	s.setPausedLocked(false)
	if float64(packets) >= busyPacketRate*min(listened.Seconds(), 1) {
		time.AfterFunc(glanceTime, func() { s.endGlance(glanceTime, new([slotCount]bool)) })
	}
}

// endGlance pauses until the next glance, unless the pacer objects. Only the handshakes of the first
// glanceTime count, and isCounted marks their slots.
func (s *Sampler) endGlance(length time.Duration, isCounted *[slotCount]bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	waiting, all := 0, 0
	s.visitSlotsLocked(func(index, _ int, sample Sample) (keeps bool) {
		if length == glanceTime {
			isCounted[index] = sample.Age == 0 && index < handshakeSlots
		}
		if isCounted[index] && sample.State != Aborted {
			all++
			if sample.State == Waiting {
				waiting++
			}
		}
		return true
	})
	switch now := time.Now(); {
	case s.pacer.needsLongerGlance(now, length, waiting, all):
		time.AfterFunc(glanceTime, func() { s.endGlance(length+glanceTime, isCounted) })
	case s.pacer.mayPause(now, waiting, all):
		s.glanceLength = length
		s.setPausedLocked(true)
		// The ends of these handshakes will not be seen.
		s.visitSlotsLocked(func(_, _ int, sample Sample) (keeps bool) { return sample.State != Waiting })
	}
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
