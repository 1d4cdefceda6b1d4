package seal

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"slices"
	"time"
)

// A machine that is restored from a snapshot with memory repeats its sequence numbers, so its peers
// refuse its datagrams, and all that it knows about them is outdated. It cannot see that by itself,
// and a peer cannot tell its datagrams from an attacker's replays. So the peer sends the sender's own
// newest datagram back:
//
//	restored machine                        peer, which has seen number 900
//	      ────────────── 101 ─────────────► ErrReplay
//	      ◄───────────── 900 ────────────── Opener.ProofOfRestore
//	ErrRestored: 900 is yet to be sealed
//	starts anew, with new Sealers
//
// A sender that was not restored has sealed every datagram that it can get back, so no replay
// makes it start anew.

// proofInterval is the least time between a sender's last fresh datagram and a proof, and
// between two proofs. The copies that a LAN makes arrive sooner.
const proofInterval = 100 * time.Millisecond

// ErrRestored means that the datagram proves this machine to be restored. The caller discards its
// Sealers, and whatever it knows about its peers.
var ErrRestored = errors.New("this machine was restored from a snapshot")

// drawUnique fills at least 8 bytes with a value that no other run draws. It adds the time, because
// the kernel's random numbers can repeat after a restore.
func drawUnique(b []byte) {
	rand.Read(b)
	binary.BigEndian.PutUint64(b, binary.BigEndian.Uint64(b)^uint64(time.Now().UnixNano()))
}

// ProofOfRestore returns the datagram that must be sent back to the source of a refused one, or nil.
func (o *Opener) ProofOfRestore(refused []byte) []byte {
	if len(refused) < Overhead || !format(refused[0]).isKnown() {
		return nil
	}
	h := parseHeader(refused)
	o.mu.Lock()
	defer o.mu.Unlock()
	s := o.senders[h.sender]
	if s == nil || h.seq >= s.replayWindow.highestSeq || time.Now().Before(s.nextProofAt) {
		return nil
	}
	plain, err := o.decrypt(s, h, o.discardBuf[:0], refused)
	if err != nil {
		return nil
	}
	o.discardBuf = plain
	s.nextProofAt = time.Now().Add(proofInterval)
	return bytes.Clone(s.newestDatagram)
}

// keepIfNewest keeps an accepted datagram for ProofOfRestore.
func (s *senderState) keepIfNewest(datagram []byte, seq uint64) {
	if seq == s.replayWindow.highestSeq {
		s.newestDatagram = append(s.newestDatagram[:0], datagram...)
		s.nextProofAt = time.Now().Add(proofInterval)
	}
}

// provesRestore reports whether an authentic datagram is one that an own Sealer has yet to seal.
func (o *Opener) provesRestore(h header) bool {
	return slices.ContainsFunc(o.ownSealers, func(s *Sealer) bool {
		return s.BootID() == h.sender.bootID && !s.hasSealed(h.seq)
	})
}

func (s *Sealer) hasSealed(seq uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return seq <= s.seq
}
