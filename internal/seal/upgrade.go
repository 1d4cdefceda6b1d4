package seal

import (
	"crypto/aes"
	"crypto/cipher"
	"sync"
	"time"
)

// A node of 0.6.0 opens only formatGCM, in which a repeated message number reveals the messages. For
// the rolling upgrade, all that was made from a Keyring seals in that format while one of its Openers
// hears such a node. Those nodes send to their peers unasked, so nobody has to begin with formatGCM.

const (
	// oldNodeLifetime is how long after its last datagram a node of 0.6.0 counts as present. It is far
	// longer than any lease, so the format never changes within a failover.
	oldNodeLifetime = time.Minute

	// upgradedBit is set in the sequence field of the datagrams that this release seals in formatGCM.
	// Otherwise two upgraded nodes would take each other for old ones for ever. 0.6.0 sees only a
	// high sequence number.
	upgradedBit = 1 << 63
)

// An oldNodeTimer knows whether a node of 0.6.0 is present. The zero value has heard none.
type oldNodeTimer struct {
	mu     sync.Mutex
	endsAt time.Time
}

func (t *oldNodeTimer) noteDatagram() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.endsAt = time.Now().Add(oldNodeLifetime)
}

func (t *oldNodeTimer) end() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.endsAt
}

// IsBesideOldNode reports whether a node of 0.6.0 has sent an authentic datagram in the last minute.
func (kr *Keyring) IsBesideOldNode() bool {
	end := kr.oldNodes.end()
	return !end.IsZero() && time.Now().Before(end)
}

func (kr *Keyring) sealingFormat() format {
	if kr.IsBesideOldNode() {
		return formatGCM
	}
	return formatSIV
}

// A gcmCipher is AES-256-GCM with the message's number as the nonce.
type gcmCipher struct {
	aead  cipher.AEAD
	nonce [12]byte
}

func newGCMCipher(key []byte) *gcmCipher {
	block, err := aes.NewCipher(key)
	if err != nil {
		// This fails only for a key size that AES does not have.
		panic("seal: " + err.Error())
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		// This fails only for a cipher without 16-byte blocks.
		panic("seal: " + err.Error())
	}
	return &gcmCipher{aead: aead}
}

func (c *gcmCipher) seal(dst, plaintext, header []byte) []byte {
	nonce, additionalData := c.splitHeader(header)
	return c.aead.Seal(dst, nonce, plaintext, additionalData)
}

func (c *gcmCipher) open(dst, ciphertext, header []byte) ([]byte, error) {
	nonce, additionalData := c.splitHeader(header)
	return c.aead.Open(dst, nonce, ciphertext, additionalData)
}

// splitHeader leaves a frame's number out of the additional data, as 0.6.0 does.
func (c *gcmCipher) splitHeader(header []byte) (nonce, additionalData []byte) {
	copy(c.nonce[4:], header[len(header)-8:])
	if len(header) == frameHeaderSize {
		header = header[:frameSizeField]
	}
	return c.nonce[:], header
}
