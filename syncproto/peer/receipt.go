package peer

import (
	"encoding/binary"
	"net/netip"
	"time"

	"saru/conntable"
	"saru/internal/seal"
)

// A sender may ask for a receipt. It confirms that the peer has given all records
// up to a sequence number to its kernel.
//
//	ask      head (type 5) | boot 8 of the asker | sequence u64
//	receipt  head (type 6) | boot 8 of the asker | sequence u64
//
// The ask, or receipt request, follows the records to all peers, and each peer replies by
// unicast. Neither message is retransmitted, because the asker waits only for a bounded time.
// Receipts are cumulative.

// A ReceiptRequest is a peer's pending request for a receipt. SendReceipt answers it.
type ReceiptRequest struct {
	replyTo  netip.AddrPort
	bootID   seal.BootID
	sequence uint64
}

func appendReceipt(b []byte, typ uint8, node conntable.NodeID, boot seal.BootID, sequence uint64) []byte {
	b = append(appendHeader(b, typ, node), boot[:]...)
	return binary.BigEndian.AppendUint64(b, sequence)
}

func parseReceipt(c *reader) (boot seal.BootID, sequence uint64, err error) {
	copy(boot[:], c.Bytes(8))
	sequence = c.Uint64()
	if c.Failed() || sequence == 0 || sequence > conntable.MaxClock {
		return boot, 0, errMalformed
	}
	return boot, sequence, nil
}

// RequestReceipts requests receipts from all peers for the records sent so far. It returns the
// sequence number to wait for, or 0 if nothing was sent yet.
func (s *Session) RequestReceipts() uint64 {
	s.ringMu.Lock()
	highest, now := s.resendRing.highestSeq, time.Now()
	// Packets wait for the receipts, so a loss must be noticed soon.
	if soon := now.Add(earlyHeartbeatDelay); s.earlyHeartbeatAt.After(soon) {
		s.setEarlyHeartbeatLocked(soon, now)
	}
	s.ringMu.Unlock()
	if highest == 0 {
		return 0
	}
	d, _ := s.sealer.Seal(nil, appendReceipt(nil, typeReceiptRequest, s.ownID, s.sealer.BootID(), highest))
	s.broadcast([][]byte{d}, false)
	return highest
}

// ReceiptRequests yields the requests whose records have been delivered. Call SendReceipt once
// the records are injected.
func (s *Session) ReceiptRequests() <-chan ReceiptRequest { return s.receiptRequests }

// SendReceipt answers a request for a receipt.
func (s *Session) SendReceipt(r ReceiptRequest) {
	d, _ := s.sealer.Seal(nil, appendReceipt(nil, typeReceipt, s.ownID, r.bootID, r.sequence))
	s.sendUnicast([][]byte{d}, r.replyTo)
}

func (s *Session) onReceiptRequest(node conntable.NodeID, from netip.AddrPort, c *reader) {
	boot, sequence, err := parseReceipt(c)
	if err != nil {
		s.drops.count(DropMalformed)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.peers[node]
	if p == nil || p.bootID != boot {
		// No heartbeat has come since the peer's start, so it is unknown which of its
		// datagrams are missing.
		return
	}
	p.receiptRequest = ReceiptRequest{from, boot, max(sequence, p.requestedReceiptSeq())}
	s.releaseReceiptRequestLocked(p)
}

func (p *peerState) requestedReceiptSeq() uint64 {
	if p.receiptRequest.bootID == p.bootID {
		return p.receiptRequest.sequence
	}
	return 0
}

// releaseReceiptRequestLocked passes p's request for a receipt to the channel ReceiptRequests,
// once all records that it covers are delivered. It also waits while a pull is due or running,
// because lost datagrams that a pull makes up for are no longer tracked.
func (s *Session) releaseReceiptRequestLocked(p *peerState) {
	if p.receiptRequest.sequence == 0 || p.receiptRequest.bootID != p.bootID || !p.pull.isIdle() || !p.gaps.hasAllUpTo(p.receiptRequest.sequence) {
		return
	}
	select {
	case s.receiptRequests <- p.receiptRequest:
	// The channel is full, so the request is dropped. The peer waits only for a bounded time.
	default:
	}
	p.receiptRequest = ReceiptRequest{}
}

func (s *Session) onReceipt(c *reader) {
	boot, sequence, err := parseReceipt(c)
	switch {
	case err != nil:
		s.drops.count(DropMalformed)
	case boot != s.sealer.BootID():
		s.drops.count(DropOldBoot)
	case s.cfg.Received != nil:
		s.cfg.Received(sequence)
	}
}
