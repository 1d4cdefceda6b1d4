package gossip

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"net"
	"slices"

	"saru/internal/seal"
)

// memberlist seals with AES-GCM and random nonces. A machine that is restored from a snapshot can
// draw the same random numbers again, and one repeated nonce would let an observer read two messages
// and forge others. So memberlist only opens messages, and a messageSealer seals them in the same format.

// These are from memberlist's net.go and security.go. A sealed message is the version, a nonce, the
// ciphertext and a tag. On a stream, encryptMsg and the message's length in 4 bytes precede it.
const (
	memberlistEncryptMsg        = 10
	memberlistEncryptionVersion = 1
	memberlistHeaderSize        = 5
	memberlistNonceSize         = 12
	memberlistSealingOverhead   = 1 + memberlistNonceSize + 16
)

// A messageSealer seals memberlist's messages with the cluster's present key.
type messageSealer struct {
	keys             *seal.Keyring
	purpose, cluster string
}

// labelHeader returns the clear text with which memberlist begins each datagram and connection.
func (s messageSealer) labelHeader() []byte {
	return append([]byte{memberlistFirstByte, byte(len(s.cluster))}, s.cluster...)
}

// sealDatagram takes a datagram with its label header.
func (s messageSealer) sealDatagram(datagram []byte) []byte {
	header := s.labelHeader()
	return s.appendSealed(header, bytes.TrimPrefix(datagram, header), []byte(s.cluster))
}

func (s messageSealer) sealStreamMessage(message []byte) []byte {
	header := binary.BigEndian.AppendUint32([]byte{memberlistEncryptMsg}, uint32(len(message)+memberlistSealingOverhead))
	return s.appendSealed(header, message, slices.Concat(header, []byte(s.cluster)))
}

// appendSealed takes the nonce from a MAC of the message, so two different messages get different
// nonces even from the same random numbers. Those only hide that a message is sent twice.
func (s messageSealer) appendSealed(dst, message, additionalData []byte) []byte {
	var salt [16]byte
	rand.Read(salt[:])
	mac := hmac.New(sha256.New, s.keys.Derive(s.purpose+" nonce", 32)[0])
	mac.Write(binary.BigEndian.AppendUint32(salt[:], uint32(len(additionalData))))
	mac.Write(additionalData)
	mac.Write(message)
	nonce := mac.Sum(nil)[:memberlistNonceSize]
	dst = append(append(dst, memberlistEncryptionVersion), nonce...)
	return newGossipAEAD(s.keys.Derive(s.purpose, 32)[0]).Seal(dst, nonce, message, additionalData)
}

// opensStreamMessage reports whether one of the cluster's keys has sealed a message with its header.
func (s messageSealer) opensStreamMessage(sealed []byte) bool {
	if len(sealed) < memberlistHeaderSize+memberlistSealingOverhead {
		return false
	}
	additionalData := slices.Concat(sealed[:memberlistHeaderSize], []byte(s.cluster))
	body := sealed[memberlistHeaderSize+1:]
	return slices.ContainsFunc(s.keys.Derive(s.purpose, 32), func(key []byte) bool {
		_, err := newGossipAEAD(key).Open(nil, body[:memberlistNonceSize], body[memberlistNonceSize:], additionalData)
		return err == nil
	})
}

func newGossipAEAD(key []byte) cipher.AEAD {
	block, err := aes.NewCipher(key)
	if err != nil {
		// This fails only for a key size that AES does not have.
		panic("gossip: " + err.Error())
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		// This fails only for a cipher without 16-byte blocks.
		panic("gossip: " + err.Error())
	}
	return aead
}

// A sealingConn seals all that memberlist writes to a connection, except the label header.
// memberlist writes that header, and each message, in one call.
type sealingConn struct {
	net.Conn
	sealer messageSealer
}

func (c sealingConn) Write(message []byte) (int, error) {
	if bytes.Equal(message, c.sealer.labelHeader()) {
		return c.Conn.Write(message)
	}
	if _, err := c.Conn.Write(c.sealer.sealStreamMessage(message)); err != nil {
		return 0, err
	}
	return len(message), nil
}
