package seal

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"net/netip"
	"sync"
	"time"

	"saru/internal/limit"
)

const (
	// HeaderSize is the size of a sealed datagram's clear header in bytes.
	HeaderSize = 24
	// BootIDOffset is the offset of the sender's boot in the header.
	BootIDOffset = 8
	// Overhead is the number of bytes that sealing adds.
	Overhead = HeaderSize + tagSize

	version   = 1
	tagSize   = 16
	nonceSize = 12

	// maxSenders bounds the replay windows that an Opener keeps. A cluster
	// has at most 128 nodes; the rest is room for their earlier boots.
	maxSenders = 512

	// Each address may send unknownBurst datagrams of unknown senders at once, and one
	// more each unknownEvery.
	unknownBurst = 64
	unknownEvery = time.Second / 32
)

// Why a datagram did not open. Each is one counter of the receiver. Do not reword them:
// they are keys in saru's JSON status.
var (
	ErrShort          = errors.New("shorter than a sealed datagram")
	ErrVersion        = errors.New("unknown seal version")
	ErrKey            = errors.New("sealed with a key that is not in the keyring")
	ErrForged         = errors.New("does not open: forged or damaged")
	ErrReplay         = errors.New("replayed or too old")
	ErrTooManySenders = errors.New("too many unknown senders at this address")
)

// BootID identifies one run of a sender. Each Sealer draws a random one.
type BootID [8]byte

// A Sealer seals one sender's datagrams for one purpose. It is safe for
// concurrent use.
type Sealer struct {
	mu    sync.Mutex
	aead  cipher.AEAD
	head  [HeaderSize]byte
	nonce [nonceSize]byte
	seq   uint64

	purpose string
}

// NewSealer returns a Sealer with a new random boot.
func NewSealer(kr *Keyring, purpose string) *Sealer {
	s := &Sealer{purpose: purpose}
	k := &kr.keys[0]
	s.head[0] = version
	binary.BigEndian.PutUint32(s.head[4:], k.id)
	rand.Read(s.head[8:16])
	s.aead = newAEAD(derive(k, s.head[8:16], purpose, 32))
	return s
}

// SetKeys switches to the first key of kr, and keeps the boot. Receivers that have the
// key are not disturbed.
func (s *Sealer) SetKeys(kr *Keyring) {
	s.mu.Lock()
	defer s.mu.Unlock()
	k := &kr.keys[0]
	binary.BigEndian.PutUint32(s.head[4:], k.id)
	s.aead = newAEAD(derive(k, s.head[8:16], s.purpose, 32))
}

// BootID returns the sender's boot, as receivers see it.
func (s *Sealer) BootID() BootID { return BootID(s.head[8:16]) }

// Seal appends the sealed plaintext to dst and returns the result and the
// datagram's sequence number. dst must not overlap plaintext. With capacity
// for Overhead more bytes it does not allocate.
func (s *Sealer) Seal(dst, plaintext []byte) ([]byte, uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seq++
	binary.BigEndian.PutUint64(s.head[16:], s.seq)
	binary.BigEndian.PutUint64(s.nonce[nonceSize-8:], s.seq)
	dst = append(dst, s.head[:]...)
	return s.aead.Seal(dst, s.nonce[:], plaintext, s.head[:]), s.seq
}

// An Opener opens the datagrams of all senders for one purpose. It is safe
// for concurrent use; calls wait for each other.
type Opener struct {
	mu      sync.Mutex
	kr      *Keyring
	purpose string
	senders map[senderKey]*sender
	unknown limit.SenderLimiter
	tick    uint64
	nonce   [nonceSize]byte
}

type senderKey struct {
	id   uint32
	boot BootID
}

type sender struct {
	aead   cipher.AEAD
	window window
	used   uint64
}

// NewOpener returns an Opener for datagrams of one purpose.
func NewOpener(kr *Keyring, purpose string) *Opener {
	return &Opener{kr: kr, purpose: purpose, senders: map[senderKey]*sender{}, unknown: limit.SenderLimiter{Interval: unknownEvery, Burst: unknownBurst}}
}

// SetKeys switches to the keys of kr, and forgets the senders of other keys.
func (o *Opener) SetKeys(kr *Keyring) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.kr = kr
	for k := range o.senders {
		if kr.byID(k.id) == nil {
			delete(o.senders, k)
		}
	}
}

// Open appends the plaintext of datagram to dst and returns the result with
// the sender's boot and sequence number. Its error is one of this package's
// Err values; then nothing is appended. For known senders, and with capacity
// in dst, it does not allocate.
func (o *Opener) Open(dst, datagram []byte) ([]byte, BootID, uint64, error) {
	return o.OpenFrom(dst, datagram, netip.Addr{})
}

// OpenFrom is Open for a datagram with a source address. An unknown sender costs a key
// derivation, so those are rate-limited by address. A flood delays only new senders at
// that address, or at the few with the same hash.
func (o *Opener) OpenFrom(dst, datagram []byte, from netip.Addr) ([]byte, BootID, uint64, error) {
	if len(datagram) < Overhead {
		return dst, BootID{}, 0, ErrShort
	}
	if datagram[0] != version || datagram[1]|datagram[2]|datagram[3] != 0 {
		return dst, BootID{}, 0, ErrVersion
	}
	sk := senderKey{binary.BigEndian.Uint32(datagram[4:]), BootID(datagram[8:16])}
	seq := binary.BigEndian.Uint64(datagram[16:])

	o.mu.Lock()
	defer o.mu.Unlock()
	s := o.senders[sk]
	known := s != nil
	if !known {
		k := o.kr.byID(sk.id)
		if k == nil {
			return dst, BootID{}, 0, ErrKey
		}
		if from.IsValid() && !o.unknown.Allow(from, time.Now()) {
			return dst, BootID{}, 0, ErrTooManySenders
		}
		s = newSender(k, sk.boot, o.purpose)
	} else if !s.window.fresh(seq) {
		return dst, BootID{}, 0, ErrReplay
	}
	binary.BigEndian.PutUint64(o.nonce[nonceSize-8:], seq)
	plain, err := s.aead.Open(dst, o.nonce[:], datagram[HeaderSize:], datagram[:HeaderSize])
	if err != nil {
		return dst, BootID{}, 0, ErrForged
	}
	if !s.window.accept(seq) {
		return dst, BootID{}, 0, ErrReplay
	}
	o.tick++
	s.used = o.tick
	if !known {
		o.admit(sk, s)
	}
	return plain, sk.boot, seq, nil
}

// newSender takes boot by value: the caller's copy then stays off the heap.
func newSender(k *key, boot BootID, purpose string) *sender {
	return &sender{aead: newAEAD(derive(k, boot[:], purpose, 32))}
}

// admit remembers a sender whose first datagram opened, in place of the one
// that was silent longest when there are too many.
func (o *Opener) admit(sk senderKey, s *sender) {
	if len(o.senders) >= maxSenders {
		var oldest senderKey
		least := uint64(1<<64 - 1)
		for k, v := range o.senders {
			if v.used < least {
				oldest, least = k, v.used
			}
		}
		delete(o.senders, oldest)
	}
	o.senders[sk] = s
}

func newAEAD(k []byte) cipher.AEAD {
	block, err := aes.NewCipher(k)
	if err != nil {
		panic("seal: " + err.Error()) // only for key sizes that AES has not
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		panic("seal: " + err.Error()) // only for ciphers without 16-byte blocks
	}
	return aead
}
