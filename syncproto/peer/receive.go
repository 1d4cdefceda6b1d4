package peer

import (
	"net/netip"
	"time"

	"saru/conntable"
	"saru/internal/seal"
)

// lateRecordSlack is how long after its expiry (version plus timeout) a received record is
// still accepted. It allows for clock skew and transit time.
const lateRecordSlack = 10 * time.Second

// handleDatagram handles one datagram from the network. Only one goroutine calls it.
func (s *Session) handleDatagram(datagram []byte, from netip.AddrPort, group bool) {
	plain, boot, _, err := s.opener.OpenFrom(s.plaintext[:0], datagram, from.Addr())
	if err != nil {
		s.handleRefusal(datagram, from, err)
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
	case h.node == s.ownID:
		s.onMessageWithOwnName(&h, from, &c)
	case h.typ == typeRecords:
		s.noteArrival(h.node, len(datagram), group, time.Now())
		s.onRecords(&h, boot, &c)
	case h.typ == typeHeartbeat:
		s.onHeartbeat(h.node, boot, from, &c)
		s.noteArrival(h.node, len(datagram), group, time.Now())
	case h.typ == typeNACK:
		s.onNACK(from, &c)
	case h.typ == typeServicesDigest:
		s.onServices(h.node, boot, &c)
	case h.typ == typeReceiptRequest:
		s.onReceiptRequest(h.node, from, &c)
	case h.typ == typeReceipt:
		s.onReceipt(&c)
	default:
		s.drops.count(DropType)
	}
}

// handleRefusal counts a datagram that did not open, and looks for a restored snapshot.
func (s *Session) handleRefusal(datagram []byte, from netip.AddrPort, why error) {
	s.drops.count(dropForSealError(why))
	switch why {
	case seal.ErrReplay:
		if proof := s.opener.ProofOfRestore(datagram); proof != nil {
			s.sendUnicast([][]byte{proof}, from)
		}
	case seal.ErrRestored:
		s.tasks.Go(func() error { return why })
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
	s.clockAtArrival = s.cfg.Clock.Now()
	s.recordsAccepted = 0
	m := recordContext{clock: head.clock, sender: h.node, messageAge: head.age}
	if err := s.decoder.decodeRecords(c.Rest(), &m, s.bufferRecordFunc); err != nil {
		s.drops.count(DropBadRecords)
	}
	s.datagramRecords.flush()
	s.noteRecordsDelivered(h.node, s.recordsAccepted)
}

// bufferDatagramRecord adds one record of a received datagram to s.datagramRecords, unless it
// has long expired. s.bufferRecordFunc holds this method as a value, which is allocated once.
func (s *Session) bufferDatagramRecord(r *conntable.Record) {
	if r.Version.Clock >= conntable.LiveClock && s.clockAtArrival > r.Version.Clock+uint64((r.Timeout+lateRecordSlack)/time.Microsecond) {
		s.drops.count(DropLate)
		return
	}
	s.recordsAccepted++
	s.datagramRecords.add(r)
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
	// append would copy the record twice.
	n := len(d.recs)
	d.recs = d.recs[:n+1]
	d.recs[n] = *r
	if n+1 == maxDeliveryBatch {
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
	if p == nil || p.bootID != boot {
		// Sequence numbers are tracked only from the sender's first heartbeat on. Accept the
		// datagram: if it is a duplicate, the records' versions make it harmless.
		return true
	}
	before := p.gaps.nextSeq
	wanted, lost := p.gaps.noteReceived(head.sequence)
	if !wanted {
		return false
	}
	if head.sequence < before {
		p.datagramsRecovered++
		p.nackInterval = minNACKInterval
		p.clearGapTimersIfComplete()
	}
	if lost > 0 {
		p.noteGap(lost, time.Now())
		s.wake()
	}
	return true
}

func (s *Session) noteRecordsDelivered(node conntable.NodeID, n uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.peers[node]; p != nil {
		p.recordsReceived += n
		s.finishCatchUpsLocked(p)
		s.releaseReceiptRequestLocked(p)
	}
}

func (s *Session) onHeartbeat(node conntable.NodeID, boot seal.BootID, from netip.AddrPort, c *reader) {
	hb := &s.receivedHeartbeat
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
	wasUp := p.isUp(now)
	if !wasUp {
		s.log.Info("peer heard", "peer", p.name, "addr", from)
	}
	if now.Sub(p.lastHeardAt) >= servicesAnnounceInterval {
		// The peer may have announced other services meanwhile, and saru must not act on its old ones.
		p.services.digest = 0
		s.compareServicesLocked(p, now)
	}
	p.addr = from
	p.tcpPort = hb.tcpPort
	p.lastHeardAt = now
	p.synced = hb.flags&flagSynced != 0
	p.isShedding = hb.flags&flagShedding != 0
	p.connections = hb.connections
	p.lowestResendableSeq = hb.lowestResendableSeq
	if p.synced && p.tableCopy == peerTableNotSynced {
		p.tableCopy = peerTableNeeded
	}
	p.version = hb.version
	p.streamsServed = hb.streamsServed
	p.recordsPerSecond = hb.recordsPerSecond
	s.skipPullIfOfferedLocked(p, hb)
	s.notePathReportLocked(p, hb, wasUp, now)
	p.noteGap(p.gaps.noteSentUpTo(hb.highestSeq), now)
	if len(p.gaps.missing) > 0 && p.gaps.missing[0].from < p.lowestResendableSeq && !p.pull.isRunning() {
		p.pull.transition(eventPullNeeded)
		if p.pull.canResume() && p.gaps.missing[0].from > p.pull.progress.highestSeq {
			p.pull.isPartial = true
		}
	}
	s.noteAnswersLocked(p, hb)
	s.noteReturnLocked(p, hb, wasUp, now)
	if hb.digestHorizon != 0 {
		p.digests.set(hb.digestHorizon, hb.digest)
		s.compareDigestsLocked(p)
	}
	if hb.flags&flagWantsHeartbeat != 0 {
		s.heartbeatRequested = true
		if p.pendingQuestionID != hb.questionID {
			p.pendingQuestionID, p.seqAtQuestion = hb.questionID, hb.highestSeq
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
		if len(s.peers) >= maxPeers && !s.forgetLongestSilentLocked(now) {
			s.drops.count(DropTooManyPeers)
			return nil
		}
		p = &peerState{node: node, name: string(name)}
		s.peers[node] = p
		p.resetForNewRun(boot, hb, now)
	case p.name != string(name):
		s.drops.count(DropNameClash)
		return nil
	case p.bootID != boot:
		if hb.incarnation <= p.incarnation && now.Sub(p.lastHeardAt) < ignoreOldRunFor {
			s.drops.count(DropOldBoot)
			// The heartbeat comes from another address than the peer's. So it is no delayed
			// datagram of an earlier run, but a second node with the same name.
			if from != p.addr {
				p.nameConflictAt, p.nameConflictAddr = now, from
			}
			return nil
		}
		p.restarts++
		s.failCatchUpsLocked(p)
		s.log.Info("peer restarted", "peer", p.name)
		p.resetForNewRun(boot, hb, now)
	}
	return p
}
