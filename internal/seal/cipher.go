package seal

import "github.com/tink-crypto/tink-go/v2/daead/subtle"

// A format is the first byte of a datagram or of a stream's hello. It selects the cipher.
type format byte

const (
	// formatGCM is the format of 0.6.0: see upgrade.go.
	formatGCM format = 1
	formatSIV format = 2

	// authTagSize is what either cipher adds to a plaintext.
	authTagSize = 16
)

func (f format) isKnown() bool { return f == formatGCM || f == formatSIV }

// A messageCipher encrypts and authenticates the messages of one sender. A message's header ends
// with its number in 8 bytes, and is authenticated too. Both methods append to dst.
type messageCipher interface {
	seal(dst, plaintext, header []byte) []byte
	open(dst, ciphertext, header []byte) ([]byte, error)
}

func newCipher(f format, k *clusterKey, salt []byte, purpose string) messageCipher {
	if f == formatGCM {
		return newGCMCipher(deriveKey(k, salt, "saru v1 "+purpose, 32))
	}
	siv, err := subtle.NewAESSIV(deriveKey(k, salt, "saru v2 "+purpose, subtle.AESSIVKeySize))
	if err != nil {
		// This fails only for a key of another size.
		panic("seal: " + err.Error())
	}
	return sivCipher{siv}
}

// A sivCipher is AES-SIV (RFC 5297). Its IV is a MAC of the whole message, so it needs neither a
// counter nor random numbers, which a restored snapshot would both repeat. If two messages have the
// same header, an observer learns only whether they are equal.
type sivCipher struct{ siv *subtle.AESSIV }

func (c sivCipher) seal(dst, plaintext, header []byte) []byte {
	ciphertext, err := c.siv.EncryptDeterministically(plaintext, header)
	if err != nil {
		// This fails only for a plaintext as large as the address space.
		panic("seal: " + err.Error())
	}
	return append(dst, ciphertext...)
}

func (c sivCipher) open(dst, ciphertext, header []byte) ([]byte, error) {
	plaintext, err := c.siv.DecryptDeterministically(ciphertext, header)
	return append(dst, plaintext...), err
}
