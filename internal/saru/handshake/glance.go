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
		listened = glanceTime
	}
	packets := s.wordAt(packetCountOffset).Swap(0)
	s.roundBeganAt = now
	s.setPausedLocked(false)
	if float64(packets) >= busyPacketRate*min(listened.Seconds(), 1) {
		time.AfterFunc(glanceTime, s.endGlance)
	}
}

// endGlance pauses until the next round, unless the pacer objects.
func (s *Sampler) endGlance() {
	s.mu.Lock()
	defer s.mu.Unlock()
	waiting, all := 0, 0
	s.visitSlotsLocked(func(_, _ int, sample Sample) (keeps bool) {
		if sample.Age == 0 && sample.State != Aborted {
			all++
			if sample.State == Waiting {
				waiting++
			}
		}
		return true
	})
	if s.pacer.mayPause(time.Now(), waiting, all) {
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
