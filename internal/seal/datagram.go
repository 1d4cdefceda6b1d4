package seal

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"sync"
	"time"

	"saru/internal/base/limit"
)

const (
	// HeaderSize is the size of a sealed datagram's clear header in bytes.
	HeaderSize = 24
	// BootIDOffset is the offset of the sender's boot ID in the header.
	BootIDOffset = 8
	// Overhead is the number of bytes that sealing adds.
	Overhead = HeaderSize + authTagSize

	// maxSenders bounds the replay windows that an Opener keeps. A cluster has at most 128
	// nodes; the rest is room for their earlier runs.
	maxSenders = 512

	// Each address may send newSenderBurst datagrams with unknown boot IDs at once, and one
	// more after each newSenderInterval.
	newSenderBurst    = 64
	newSenderInterval = time.Second / 32
)

// These errors say why a datagram did not open. The receiver has a counter for each. Do not
// reword them: they are keys in saru's JSON status.
var (
	ErrTooShort       = errors.New("shorter than a sealed datagram")
	ErrVersion        = errors.New("unknown seal version")
	ErrUnknownKey     = errors.New("sealed with a key that is not in the keyring")
	ErrForged         = errors.New("does not open: forged or damaged")
	ErrReplay         = errors.New("replayed or too old")
	ErrTooManySenders = errors.New("too many unknown senders at this address")
)

// A BootID identifies one run of a sender. Each Sealer draws a random one.
type BootID [8]byte

// A Sealer seals one sender's datagrams for one purpose. It is safe for
// concurrent use.
type Sealer struct {
	mu     sync.Mutex
	cipher messageCipher
	header [HeaderSize]byte
	seq    uint64

	keyring    *Keyring
	keyPurpose string
	// key is the key from which cipher was derived.
	key *clusterKey
}

// NewSealer returns a Sealer with a new random boot ID.
func NewSealer(kr *Keyring, purpose string) *Sealer {
	s := &Sealer{keyring: kr, keyPurpose: purpose}
	drawUnique(s.header[8:16])
	return s
}

// useKey keeps the boot ID, so that receivers see no restart. It also keeps the sequence
// number, since receivers keep their replay windows if an earlier key comes back.
func (s *Sealer) useKey(k *clusterKey, f format) {
	s.key = k
	s.header[0] = byte(f)
	binary.BigEndian.PutUint32(s.header[4:], k.id)
	s.cipher = newCipher(f, k, s.header[8:16], s.keyPurpose)
}

// BootID returns the sender's boot ID, as receivers see it.
func (s *Sealer) BootID() BootID { return BootID(s.header[8:16]) }

// Seal appends the sealed plaintext to dst and returns the result and the
// datagram's sequence number. dst must not overlap plaintext.
func (s *Sealer) Seal(dst, plaintext []byte) ([]byte, uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	k, f := s.keyring.sealingKey(), s.keyring.sealingFormat()
	if k != s.key || f != format(s.header[0]) {
		s.useKey(k, f)
	}
	s.seq++
	seqField := s.seq
	if f == formatGCM {
		seqField |= upgradedBit
	}
	binary.BigEndian.PutUint64(s.header[16:], seqField)
	return s.cipher.seal(append(dst, s.header[:]...), plaintext, s.header[:]), s.seq
}

// An Opener opens the datagrams of all senders for one purpose. It is safe
// for concurrent use; calls wait for each other.
type Opener struct {
	mu               sync.Mutex
	keyring          *Keyring
	keyPurpose       string
	senders          map[senderKey]*senderState
	newSenderLimiter limit.SenderLimiter
	// openedDatagrams counts the datagrams that were decrypted and accepted. It serves as a
	// logical clock, to find the sender that has been silent longest.
	openedDatagrams uint64
	ownSealers      []*Sealer
	discardBuf      []byte
}

type senderKey struct {
	keyID  uint32
	bootID BootID
}

// A senderState outlives the removal of its key. Otherwise recorded datagrams would open again if
// that key came back.
type senderState struct {
	key *clusterKey
	// ciphers has one for each format, from its first use on.
	ciphers       [formatSIV + 1]messageCipher
	replayWindow  replayWindow
	lastUsedOrder uint64
	// newestDatagram is what ProofOfRestore returns from nextProofAt on.
	newestDatagram []byte
	nextProofAt    time.Time
}

// NewOpener returns an Opener for datagrams of one purpose. own are the caller's Sealers for that
// purpose, whose datagrams can show that the machine was restored: see ErrRestored.
func NewOpener(kr *Keyring, purpose string, own ...*Sealer) *Opener {
	return &Opener{
		keyring: kr, keyPurpose: purpose, ownSealers: own, senders: map[senderKey]*senderState{},
		newSenderLimiter: limit.SenderLimiter{Interval: newSenderInterval, Burst: newSenderBurst},
	}
}

// SealingKeyOf returns the fingerprint of the key with which a sender has sealed its newest
// datagram, or "" if the sender is unknown.
func (o *Opener) SealingKeyOf(sender BootID) (fingerprint string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	var newest uint64
	for k, s := range o.senders {
		if k.bootID == sender && s.replayWindow.highestSeq > newest {
			newest, fingerprint = s.replayWindow.highestSeq, s.key.fingerprint()
		}
	}
	return fingerprint
}

// Open appends the plaintext of datagram to dst, and returns the result with the sender's boot
// ID and sequence number. An error is one of this package's Err values; then nothing is
// appended.
func (o *Opener) Open(dst, datagram []byte) ([]byte, BootID, uint64, error) {
	return o.OpenFrom(dst, datagram, netip.Addr{})
}

// OpenFrom is Open for a datagram with a source address. An unknown sender costs a key
// derivation, so those are rate-limited by address. A flood delays only new senders at
// that address, or at the few with the same hash.
func (o *Opener) OpenFrom(dst, datagram []byte, from netip.Addr) ([]byte, BootID, uint64, error) {
	if len(datagram) < Overhead {
		return dst, BootID{}, 0, ErrTooShort
	}
	if !format(datagram[0]).isKnown() || datagram[1]|datagram[2]|datagram[3] != 0 {
		return dst, BootID{}, 0, ErrVersion
	}
	h := parseHeader(datagram)
	sk, seq := h.sender, h.seq

	o.mu.Lock()
	defer o.mu.Unlock()
	k := o.keyring.current.Load().keyByID(sk.keyID)
	if k == nil {
		return dst, BootID{}, 0, ErrUnknownKey
	}
	s := o.senders[sk]
	known := s != nil && *s.key == *k
	if !known {
		if from.IsValid() && !o.newSenderLimiter.Allow(from, time.Now()) {
			return dst, BootID{}, 0, ErrTooManySenders
		}
		s = &senderState{key: k}
	} else if !s.replayWindow.isFresh(seq) {
		return dst, BootID{}, 0, ErrReplay
	}
	plain, err := o.decrypt(s, h, dst, datagram)
	if err != nil {
		return dst, BootID{}, 0, ErrForged
	}
	if !s.replayWindow.accept(seq) {
		return dst, BootID{}, 0, ErrReplay
	}
	o.openedDatagrams++
	s.lastUsedOrder = o.openedDatagrams
	if !known {
		o.addSender(sk, s)
	}
	s.keepIfNewest(datagram, seq)
	if o.provesRestore(h) {
		return dst, BootID{}, 0, ErrRestored
	}
	if h.isFromOldNode {
		o.keyring.noteOldNode(k)
	}
	return plain, sk.bootID, seq, nil
}

// A header is the clear part of a datagram.
type header struct {
	format        format
	sender        senderKey
	seq           uint64
	isFromOldNode bool
}

func parseHeader(datagram []byte) header {
	f, seqField := format(datagram[0]), binary.BigEndian.Uint64(datagram[16:])
	return header{
		format:        f,
		sender:        senderKey{binary.BigEndian.Uint32(datagram[4:]), BootID(datagram[8:16])},
		seq:           seqField &^ upgradedBit,
		isFromOldNode: f == formatGCM && seqField&upgradedBit == 0,
	}
}

// decrypt needs a header of a known format.
func (o *Opener) decrypt(s *senderState, h header, dst, datagram []byte) ([]byte, error) {
	if s.ciphers[h.format] == nil {
		s.ciphers[h.format] = newCipher(h.format, s.key, datagram[8:16], o.keyPurpose)
	}
	return s.ciphers[h.format].open(dst, datagram[HeaderSize:], datagram[:HeaderSize])
}

// addSender remembers a sender whose first datagram opened. If there are too many senders, it
// forgets the one that has been silent longest.
func (o *Opener) addSender(sk senderKey, s *senderState) {
	if len(o.senders) >= maxSenders {
		var oldest senderKey
		least := uint64(1<<64 - 1)
		for k, v := range o.senders {
			if v.lastUsedOrder < least {
				oldest, least = k, v.lastUsedOrder
			}
		}
		delete(o.senders, oldest)
	}
	o.senders[sk] = s
}
