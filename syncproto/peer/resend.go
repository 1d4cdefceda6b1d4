package peer

import (
	"net/netip"
	"time"
)

// resendRingSize is the number of datagrams kept for retransmission, including the one
// being built. It is a power of two. At 1,432 bytes each they take 5.9 MB. With 100
// records each they cover more than a second at 300,000 records a second.
const resendRingSize = 4096

// A resendRing keeps the plaintext of the most recent datagrams of records.
type resendRing struct {
	highestSeq uint64
	// discardedUpToSeq is the sequence number up to which datagrams must not be resent.
	discardedUpToSeq uint64
	slots            [resendRingSize]sentDatagram
}

type sentDatagram struct {
	message []byte
	sentAt  time.Time
	// resentByUnicastAt is when the datagram was last resent to one peer.
	resentByUnicastAt time.Time
	// resentByMulticastAt is when the datagram was resent to all peers, which happens at most once.
	resentByMulticastAt time.Time
}

// nextBuffer returns the buffer for the next sequence number's message. The caller passes the
// filled buffer to store.
func (r *resendRing) nextBuffer() []byte { return r.slots[(r.highestSeq+1)%resendRingSize].message[:0] }

func (r *resendRing) store(message []byte, now time.Time) {
	r.highestSeq++
	r.slots[r.highestSeq%resendRingSize] = sentDatagram{message: message, sentAt: now}
}

// lowestSeq returns the lowest sequence number still kept. One slot is reserved for
// the message being built, even if that is never sent.
func (r *resendRing) lowestSeq() uint64 {
	const keeps = resendRingSize - 1
	if r.highestSeq < keeps {
		return r.discardedUpToSeq + 1
	}
	return max(r.discardedUpToSeq, r.highestSeq-keeps) + 1
}

// discardAll discards all kept datagrams.
func (r *resendRing) discardAll() { r.discardedUpToSeq = r.highestSeq }

func (r *resendRing) get(seq uint64) (sentDatagram, bool) {
	if seq < r.lowestSeq() || seq > r.highestSeq {
		return sentDatagram{}, false
	}
	return r.slots[seq%resendRingSize], true
}

// A resendTarget names the recipients of a retransmission.
type resendTarget uint8

const (
	// resendToNobody is for a datagram that was just resent to all, or is no longer kept.
	resendToNobody resendTarget = iota
	resendToRequester
	resendToAll
)

// chooseTarget chooses the recipients of a requested datagram. If the sender or the switch
// lost it, all peers ask at once. The first request is answered by unicast, and the
// second by multicast if there is a group. A peer that misses the multicast asks
// again, and gets unicast.
func (r *resendRing) chooseTarget(seq uint64, now time.Time, group bool) resendTarget {
	k := &r.slots[seq%resendRingSize]
	switch {
	case now.Sub(k.resentByMulticastAt) < sameLossWindow:
		return resendToNobody
	case group && k.resentByMulticastAt.IsZero() && now.Sub(k.resentByUnicastAt) < sameLossWindow:
		k.resentByMulticastAt = now
		return resendToAll
	}
	k.resentByUnicastAt = now
	return resendToRequester
}

// onNACK retransmits the datagrams that a NACK requests.
func (s *Session) onNACK(asker netip.AddrPort, c *reader) {
	if err := s.receivedNACK.parse(c); err != nil {
		s.drops.count(DropMalformed)
		return
	}
	if s.receivedNACK.bootID != s.sealer.BootID() {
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
	for _, r := range s.receivedNACK.ranges {
		from, to := s.resendablePart(r)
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
			case resendToRequester:
				unicast = append(unicast, d)
			}
			s.resendsInWindow++
			send(sendBatchSize)
		}
	}
}

// resendablePart returns those sequence numbers of r whose datagrams are still kept.
func (s *Session) resendablePart(r seqRange) (from, to uint64) {
	s.ringMu.Lock()
	defer s.ringMu.Unlock()
	return max(r.from, s.resendRing.lowestSeq()), min(r.to, s.resendRing.highestSeq)
}

func (s *Session) sendUnicast(out [][]byte, to netip.AddrPort) {
	if len(out) > 0 {
		s.handleSendError(out, s.cfg.Transport.SendTo(out, to))
	}
}

// canResend reports whether the rate limit allows resending another datagram now.
func (s *Session) canResend(now time.Time) bool {
	if now.Sub(s.resendWindowStart) >= resendLimitWindow {
		s.resendWindowStart, s.resendsInWindow = now, 0
	}
	return s.resendsInWindow < maxResendsPerWindow
}

// sealForResend seals a requested datagram, and returns its recipients. It returns
// resendToNobody if the datagram is no longer kept or was just resent to all.
func (s *Session) sealForResend(seq uint64, now time.Time) ([]byte, resendTarget) {
	s.ringMu.Lock()
	defer s.ringMu.Unlock()
	k, ok := s.resendRing.get(seq)
	if !ok {
		return nil, resendToNobody
	}
	to := s.resendRing.chooseTarget(seq, now, s.cfg.Transport.Group())
	if to == resendToNobody {
		return nil, resendToNobody
	}
	setMessageAge(k.message, now.Sub(k.sentAt))
	d, _ := s.sealer.Seal(nil, k.message)
	return d, to
}
