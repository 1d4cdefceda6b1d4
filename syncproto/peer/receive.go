package peer

import (
	"net/netip"
	"time"

	"saru/conntable"
	"saru/internal/seal"
)

// lateSlack is how far a record may be past its version plus timeout. It allows for
// clock skew and transit time.
const lateSlack = 10 * time.Second

// receive handles one datagram from the network. Only one goroutine calls it.
func (s *Session) receive(datagram []byte, from netip.AddrPort, group bool) {
	plain, boot, _, err := s.opener.OpenFrom(s.plaintext[:0], datagram, from.Addr())
	if err != nil {
		s.drops.count(dropForSealError(err))
		return
	}
	s.plaintext = plain[:0]
	if boot == s.sealer.BootID() {
		s.drops.count(DropOwn)
		return
	}
	var h header
	c, err := h.parse(plain)
	switch {
	case err == errVersion:
		s.drops.count(DropVersion)
	case err != nil:
		s.drops.count(DropMalformed)
	case h.node == s.self:
		s.onOwnName(&h, from, &c)
	case h.typ == typeRecords:
		s.noteArrival(h.node, len(datagram), group, time.Now())
		s.onRecords(&h, boot, &c)
	case h.typ == typeHeartbeat:
		s.onHeartbeat(h.node, boot, from, &c)
		s.noteArrival(h.node, len(datagram), group, time.Now())
	case h.typ == typeNACK:
		s.onNACK(from, &c)
	case h.typ == typeServices:
		s.onServices(h.node, boot, &c)
	case h.typ == typeReceiptRequest:
		s.onReceiptRequest(h.node, from, &c)
	case h.typ == typeReceipt:
		s.onReceipt(&c)
	default:
		s.drops.count(DropType)
	}
}

// onRecords delivers the records of one datagram, unless it is a duplicate.
func (s *Session) onRecords(h *header, boot seal.BootID, c *reader) {
	var head recordsHeader
	if err := head.parse(h, c); err != nil {
		s.drops.count(DropMalformed)
		return
	}
	if !s.noteSequence(h.node, boot, &head) {
		s.drops.count(DropDuplicate)
		return
	}
	s.cfg.Clock.Observe(head.clock)
	s.arrivalClock = s.cfg.Clock.Now()
	s.recordsAccepted = 0
	m := recordContext{clock: head.clock, sender: h.node, age: head.age}
	if err := s.decoder.decodeRecords(c.Rest(), &m, s.collectLive); err != nil {
		s.drops.count(DropBadRecords)
	}
	s.liveRecords.flush()
	s.countReceived(h.node, s.recordsAccepted)
}

// collectLiveRecord collects one decoded record, unless it is late. s.collectLive holds it as
// a method value, which is allocated once.
func (s *Session) collectLiveRecord(r *conntable.Record) {
	if r.Version.Clock >= conntable.LiveClock && s.arrivalClock > r.Version.Clock+uint64((r.Timeout+lateSlack)/time.Microsecond) {
		s.drops.count(DropLate)
		return
	}
	s.recordsAccepted++
	s.liveRecords.add(r)
}

// maxDeliveryBatch is the most records that one call of Config.Deliver gets.
const maxDeliveryBatch = 256

// A deliveryBuffer collects the records of a datagram, because a batch merges faster than
// single records.
type deliveryBuffer struct {
	deliver func([]conntable.Record)
	recs    []conntable.Record
}

func (d *deliveryBuffer) add(r *conntable.Record) {
	if d.recs == nil {
		d.recs = make([]conntable.Record, 0, maxDeliveryBatch)
	}
	if d.recs = append(d.recs, *r); len(d.recs) == maxDeliveryBatch {
		d.flush()
	}
}

func (d *deliveryBuffer) flush() {
	if len(d.recs) > 0 {
		d.deliver(d.recs)
		d.recs = d.recs[:0]
	}
}

// noteSequence marks a datagram's sequence number as received. It reports false for
// a duplicate.
func (s *Session) noteSequence(node conntable.NodeID, boot seal.BootID, head *recordsHeader) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.peers[node]
	if p == nil || p.boot != boot {
		// The sender is unknown until its next heartbeat. Versions make a duplicate harmless.
		return true
	}
	now := time.Now()
	before := p.gaps.next
	wanted, lost := p.gaps.noteReceived(head.sequence)
	if !wanted {
		return false
	}
	if head.sequence < before {
		p.repaired++
		p.nackInterval = minNACKInterval
		p.clearGapTimersIfComplete()
	}
	if lost > 0 {
		p.noteGap(lost, now)
		s.wake()
	}
	return true
}

func (s *Session) countReceived(node conntable.NodeID, n uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.peers[node]; p != nil {
		p.received += n
		s.finishCatchUpsLocked(p)
		s.releaseReceiptRequestLocked(p)
	}
}

func (s *Session) onHeartbeat(node conntable.NodeID, boot seal.BootID, from netip.AddrPort, c *reader) {
	hb := &s.heartbeat
	name, err := hb.parse(c)
	if err != nil {
		s.drops.count(DropMalformed)
		return
	}
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.findOrAddPeerLocked(node, boot, from, hb, name, now)
	if p == nil {
		return
	}
	s.cfg.Clock.Observe(hb.clock)
	if !p.isUp(now) {
		s.log.Info("peer heard", "peer", p.name, "addr", from)
	}
	p.addr, p.port, p.lastHeardAt = from, hb.port, now
	p.synced, p.connections, p.lowestSeq = hb.flags&flagSynced != 0, hb.connections, hb.lowestSeq
	if p.synced && p.table == tableUnsynced {
		p.table = tableNeeded
	}
	p.version, p.streams, p.rate = hb.version, hb.streams, hb.rate
	s.skipPullIfOfferedLocked(p, hb)
	s.notePathReportLocked(p, hb, now)
	p.noteGap(p.gaps.noteSentUpTo(hb.highestSeq), now)
	if len(p.gaps.spans) > 0 && p.gaps.spans[0].from < p.lowestSeq && !p.pull.isRunning() {
		p.pull.transition(wantPull)
		if p.pull.canResume() && p.gaps.spans[0].from > p.pull.progress.highestSeq {
			p.pull.partial = true
		}
	}
	s.noteAnswersLocked(p, hb)
	if hb.horizon != 0 {
		p.digests.set(hb.horizon, hb.digest)
		s.compareDigestsLocked(p)
	}
	if hb.flags&flagWantsHeartbeat != 0 {
		s.heartbeatRequested = true
		if p.pendingQuestion != hb.question {
			p.pendingQuestion, p.questionSeq = hb.question, hb.highestSeq
		}
	}
	if s.heartbeatRequested || p.pull.isDue() || !p.nextNACKAt.IsZero() {
		s.wake()
	}
}

// findOrAddPeerLocked returns the state of hb's sender. It creates the state for a new
// peer, and resets it after a restart. It returns nil if hb must be ignored.
func (s *Session) findOrAddPeerLocked(node conntable.NodeID, boot seal.BootID, from netip.AddrPort, hb *heartbeat, name []byte, now time.Time) *peerState {
	p := s.peers[node]
	switch {
	case p == nil:
		if len(s.peers) >= maxPeers {
			s.drops.count(DropTooManyPeers)
			return nil
		}
		p = &peerState{node: node, name: string(name)}
		s.peers[node] = p
		p.beginRun(boot, hb, now)
	case p.name != string(name):
		s.drops.count(DropNameClash)
		return nil
	case p.boot != boot:
		if hb.incarnation <= p.incarnation && now.Sub(p.lastHeardAt) < ignoreOldRunFor {
			s.drops.count(DropOldBoot)
			// The address differs, so this is not just a delayed datagram.
			if from != p.addr {
				p.conflictAt, p.conflictAddr = now, from
			}
			return nil
		}
		p.restarts++
		s.failCatchUpsLocked(p)
		s.log.Info("peer restarted", "peer", p.name)
		p.beginRun(boot, hb, now)
	}
	return p
}
