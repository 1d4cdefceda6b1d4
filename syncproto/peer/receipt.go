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
// The ask follows the records to all peers, and each peer replies by unicast.
// Neither message is retransmitted, because the asker waits only for a bounded
// time. Receipts are cumulative.

// A ReceiptRequest is a peer's pending request for confirmation. Give answers it.
type ReceiptRequest struct {
	to       netip.AddrPort
	boot     seal.BootID
	sequence uint64
}

func appendReceipt(b []byte, typ uint8, node conntable.NodeID, boot seal.BootID, sequence uint64) []byte {
	b = append(appendHead(b, typ, node), boot[:]...)
	return binary.BigEndian.AppendUint64(b, sequence)
}

func parseReceipt(c *cursor) (boot seal.BootID, sequence uint64, err error) {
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
	highest := s.ring.highest
	s.ringMu.Unlock()
	if highest == 0 {
		return 0
	}
	d, _ := s.sealer.Seal(nil, appendReceipt(nil, typeAsk, s.self, s.sealer.BootID(), highest))
	s.broadcast([][]byte{d}, false)
	return highest
}

// ReceiptRequests yields the requested receipts whose records have been delivered. Call Give
// once the records are injected.
func (s *Session) ReceiptRequests() <-chan ReceiptRequest { return s.asks }

// SendReceipt sends a receipt.
func (s *Session) SendReceipt(r ReceiptRequest) {
	d, _ := s.sealer.Seal(nil, appendReceipt(nil, typeReceipt, s.self, r.boot, r.sequence))
	s.resend([][]byte{d}, r.to)
}

func (s *Session) onAsk(node conntable.NodeID, from netip.AddrPort, c *cursor) {
	boot, sequence, err := parseReceipt(c)
	if err != nil {
		s.drops.count(DropMalformed)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.peers[node]
	if p == nil || p.boot != boot {
		return // no heartbeat yet, so its gaps are unknown
	}
	p.receipt = ReceiptRequest{from, boot, max(sequence, p.receiptSequence())}
	s.receiptLocked(p)
}

func (p *peerState) receiptSequence() uint64 {
	if p.receipt.boot == p.boot {
		return p.receipt.sequence
	}
	return 0
}

// receiptLocked passes p's request to Asked once its records are delivered. It
// waits for a pending pull, because the gaps that a pull covers are no longer
// tracked.
func (s *Session) receiptLocked(p *peerState) {
	if p.receipt.sequence == 0 || p.receipt.boot != p.boot || !p.pull.idle() || !p.gaps.complete(p.receipt.sequence) {
		return
	}
	select {
	case s.asks <- p.receipt:
	default: // the asker will time out
	}
	p.receipt = ReceiptRequest{}
}

func (s *Session) onReceipt(c *cursor) {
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

// HasLivePeer reports whether any peer is up.
func (s *Session) HasLivePeer() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	for _, p := range s.peers {
		if p.up(now) {
			return true
		}
	}
	return false
}
