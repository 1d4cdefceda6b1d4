package seal

import (
	"bytes"
	"errors"
	"math"
	"slices"
	"sync/atomic"
	"time"
)

// A machine that is restored from a snapshot with memory repeats its sequence numbers, and so its
// nonces. It cannot see that by itself, and a peer cannot tell its datagrams from an attacker's
// replays. So the peer sends the sender's own newest datagram back:
//
//	restored machine                        peer, which has seen number 900
//	      ────────────── 101 ─────────────► ErrReplay
//	      ◄───────────── 900 ────────────── Opener.ProofOfRestore
//	ErrRestored: 900 is yet to be sealed
//	      ─────────── finalSeq ───────────► ErrRetired: every other number is now too old
//	starts anew, with new Sealers
//
// A sender that was not restored has sealed every datagram that it can get back, so no replay
// makes it start anew.

const (
	// finalSeq is the number of the datagram that retires a boot ID.
	finalSeq = math.MaxUint64
	// proofInterval is the least time between a sender's last fresh datagram and a proof, and
	// between two proofs. The copies that a LAN makes arrive sooner.
	proofInterval = 100 * time.Millisecond
	// retirementTime lets a daemon send its next heartbeats. After a jump of the clock they are overdue.
	retirementTime = 500 * time.Millisecond
)

// finalPlaintext is long enough that Ethernet adds no padding to its frame.
var finalPlaintext = []byte("restored")

var (
	// ErrRestored means that the datagram proves this machine to be restored. The Opener's own
	// Sealers now seal only their final datagram. The caller sends that to all peers, and then
	// discards whatever it knows about them.
	ErrRestored = errors.New("this machine was restored from a snapshot")
	// ErrRetired is the result for a peer's final datagram.
	ErrRetired = errors.New("the sender has retired its boot ID")
)

// isProcessRetired is set by RetireProcess.
var isProcessRetired atomic.Bool

// RetireProcess makes all Sealers of this process, also future ones, seal only their final datagrams,
// and waits for those to go out. It is for a daemon that must die before it can know whether it was
// restored. No peer gives work to that daemon meanwhile.
func RetireProcess() {
	isProcessRetired.Store(true)
	time.Sleep(retirementTime)
}

// IsProcessRetired reports whether RetireProcess was called.
func IsProcessRetired() bool { return isProcessRetired.Load() }

// ProofOfRestore returns the datagram that must be sent back to the source of a refused one, or nil.
func (o *Opener) ProofOfRestore(refused []byte) []byte {
	if len(refused) < Overhead {
		return nil
	}
	sk, seq := parseHeader(refused)
	o.mu.Lock()
	defer o.mu.Unlock()
	s := o.senders[sk]
	if s == nil || seq >= s.replayWindow.highestSeq || time.Now().Before(s.nextProofAt) {
		return nil
	}
	plain, err := o.decrypt(s, o.discardBuf[:0], refused, seq)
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

// detectRestore returns ErrRestored, ErrRetired or nil for an authentic datagram.
func (o *Opener) detectRestore(boot BootID, seq uint64) error {
	i := slices.IndexFunc(o.ownSealers, func(s *Sealer) bool { return s.BootID() == boot })
	if i >= 0 && !o.ownSealers[i].hasSealed(seq) {
		for _, s := range o.ownSealers {
			s.retire()
		}
		return ErrRestored
	}
	if seq == finalSeq {
		return ErrRetired
	}
	return nil
}

func (s *Sealer) hasSealed(seq uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return seq <= s.seq
}

func (s *Sealer) retire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seq = finalSeq
}
