package peer

import (
	"net/netip"
	"time"
)

// ringSize is the number of datagrams kept for retransmission, including the one
// being built. It is a power of two. At 1,432 bytes each they take 5.9 MB. With 100
// records each they cover more than a second at 300,000 records a second.
const ringSize = 4096

// A resendRing keeps the plaintext of the most recent datagrams of records.
type resendRing struct {
	highestSeq uint64
	// discardedUpTo is the sequence number up to which datagrams must not be resent.
	discardedUpTo uint64
	slots         [ringSize]sentDatagram
}

type sentDatagram struct {
	message []byte
	sentAt  time.Time
	// unicastAt is when the datagram was last resent to one peer.
	unicastAt time.Time
	// multicastAt is when the datagram was resent to all peers, which happens at most once.
	multicastAt time.Time
}

// nextBuffer returns the buffer for the next sequence number's message. The caller passes the
// filled buffer to store.
func (r *resendRing) nextBuffer() []byte { return r.slots[(r.highestSeq+1)%ringSize].message[:0] }

func (r *resendRing) store(message []byte, now time.Time) {
	r.highestSeq++
	r.slots[r.highestSeq%ringSize] = sentDatagram{message: message, sentAt: now}
}

// lowestSeq returns the lowest sequence number still kept. One slot is reserved for
// the message being built, even if that is never sent.
func (r *resendRing) lowestSeq() uint64 {
	const keeps = ringSize - 1
	if r.highestSeq < keeps {
		return r.discardedUpTo + 1
	}
	return max(r.discardedUpTo, r.highestSeq-keeps) + 1
}

// discardAll discards all kept datagrams.
func (r *resendRing) discardAll() { r.discardedUpTo = r.highestSeq }

func (r *resendRing) get(seq uint64) (sentDatagram, bool) {
	if seq < r.lowestSeq() || seq > r.highestSeq {
		return sentDatagram{}, false
	}
	return r.slots[seq%ringSize], true
}

// A resendTarget names the recipients of a retransmission.
type resendTarget uint8

const (
	// resendToNobody is for a datagram that was just resent to all, or is no longer kept.
	resendToNobody resendTarget = iota
	resendToAsker
	resendToAll
)

// chooseTarget chooses the recipients of a requested datagram. If the sender or the switch
// lost it, all peers ask at once. The first request is answered by unicast, and the
// second by multicast if there is a group. A peer that misses the multicast asks
// again, and gets unicast.
func (r *resendRing) chooseTarget(seq uint64, now time.Time, group bool) resendTarget {
	k := &r.slots[seq%ringSize]
	switch {
	case now.Sub(k.multicastAt) < sameLossWindow:
		return resendToNobody
	case group && k.multicastAt.IsZero() && now.Sub(k.unicastAt) < sameLossWindow:
		k.multicastAt = now
		return resendToAll
	}
	k.unicastAt = now
	return resendToAsker
}

// onNACK retransmits the datagrams that a NACK requests.
func (s *Session) onNACK(asker netip.AddrPort, c *reader) {
	if err := s.nack.parse(c); err != nil {
		s.drops.count(DropMalformed)
		return
	}
	if s.nack.boot != s.sealer.BootID() {
		s.drops.count(DropOldBoot)
		return
	}
	now := time.Now()
	var unicast, multicast [][]byte
	send := func(atLeast int) {
		if len(unicast) >= atLeast {
			s.sendUnicast(unicast, asker)
			unicast = unicast[:0]
		}
		if len(multicast) >= atLeast {
			s.broadcast(multicast, false)
			multicast = multicast[:0]
		}
	}
	defer send(1)
	for _, r := range s.nack.ranges {
		from, to := s.retainedPart(r)
		if from > r.from || to < r.to {
			s.drops.count(DropNotRetained)
		}
		for seq := from; seq <= to; seq++ {
			if !s.canResend(now) {
				s.drops.count(DropFlood)
				return
			}
			d, target := s.sealForResend(seq, now)
			switch target {
			case resendToNobody:
				continue
			case resendToAll:
				multicast = append(multicast, d)
			case resendToAsker:
				unicast = append(unicast, d)
			}
			s.resent++
			send(sendBatch)
		}
	}
}

// retainedPart returns the part of r that can be resent.
func (s *Session) retainedPart(r span) (from, to uint64) {
	s.ringMu.Lock()
	defer s.ringMu.Unlock()
	return max(r.from, s.ring.lowestSeq()), min(r.to, s.ring.highestSeq)
}

func (s *Session) sendUnicast(out [][]byte, to netip.AddrPort) {
	if len(out) > 0 {
		s.handleSendError(out, s.cfg.Transport.SendTo(out, to))
	}
}

// canResend rate-limits retransmissions.
func (s *Session) canResend(now time.Time) bool {
	if now.Sub(s.resendTickAt) >= resendTick {
		s.resendTickAt, s.resent = now, 0
	}
	return s.resent < resendsPerTick
}

// sealForResend seals a requested datagram, and returns its recipients. It returns
// resendToNobody if the datagram is no longer kept or was just resent to all.
func (s *Session) sealForResend(seq uint64, now time.Time) ([]byte, resendTarget) {
	s.ringMu.Lock()
	defer s.ringMu.Unlock()
	k, ok := s.ring.get(seq)
	if !ok {
		return nil, resendToNobody
	}
	to := s.ring.chooseTarget(seq, now, s.cfg.Transport.Group())
	if to == resendToNobody {
		return nil, resendToNobody
	}
	setAge(k.message, now.Sub(k.sentAt))
	d, _ := s.sealer.Seal(nil, k.message)
	return d, to
}
