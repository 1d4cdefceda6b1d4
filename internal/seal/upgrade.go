package seal

import (
	"crypto/aes"
	"crypto/cipher"
	"time"
)

// A node of 0.6.0 opens only formatGCM, in which a repeated message number reveals the messages. For
// the rolling upgrade, all that was made from a Keyring seals in that format while one of its Openers
// hears such a node. Those nodes send to their peers unasked, so nobody has to begin with formatGCM.
//
// BUG(upgrade): A restart loses the replay windows, so a host that has recorded datagrams of 0.6.0 can
// replay them and keep formatGCM in use. Only a change of the key ends that, and is the upgrade's last step.
//
// BUG(upgrade): Where the switch drops multicast, a syncd of 0.6.0 that starts after a minute without such
// a node is not heard. It sends only to the group, and cannot open the unicast heartbeats of its peers.

const (
	// oldNodeLifetime is how long after its last datagram a node of 0.6.0 counts as present. It is far
	// longer than any lease, so the format never changes within a failover.
	oldNodeLifetime = time.Minute

	// upgradedBit is set in the sequence field of the datagrams that this release seals in formatGCM.
	// Otherwise two upgraded nodes would take each other for old ones for ever. 0.6.0 sees only a
	// high sequence number.
	upgradedBit = 1 << 63
)

// An oldNodeSighting says until when a node of 0.6.0 counts as present, and which key it has shown.
type oldNodeSighting struct {
	endsAt time.Time
	key    *clusterKey
}

func (kr *Keyring) noteOldNode(key *clusterKey) {
	kr.oldNode.Store(&oldNodeSighting{time.Now().Add(oldNodeLifetime), key})
}

// IsBesideOldNode reports whether a node of 0.6.0 has sent a datagram in the last minute, under a
// key that still opens.
func (kr *Keyring) IsBesideOldNode() bool {
	seen := kr.oldNode.Load()
	return seen != nil && time.Now().Before(seen.endsAt) && kr.current.Load().has(seen.key)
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
