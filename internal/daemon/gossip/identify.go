package gossip

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/seal"
)

// An Identity is what the answers at a gossip port show about the program behind it.
type Identity uint8

const (
	// NoAnswer means that the port is closed, or does not answer as gossip does.
	NoAnswer Identity = iota
	// SameCluster means that the member has our cluster's name, and that each side opens the
	// other's messages.
	SameCluster
	// OtherKey means that one side cannot open the other's messages.
	OtherKey
	// OtherCluster means that the member refuses our cluster's name.
	OtherCluster
)

const (
	// identifyDialTimeout bounds a handshake of Identify, and identifyTimeout all its work.
	identifyDialTimeout = 500 * time.Millisecond
	identifyTimeout     = time.Second

	// These are from memberlist's net.go and security.go. A sealed message on a stream is
	// encryptMsg, its length in 4 bytes, the version, a nonce, the ciphertext and a tag.
	memberlistEncryptMsg        = 10
	memberlistEncryptionVersion = 1
	memberlistHeaderSize        = 5
	// memberlistUnknownMsg is a type of message that memberlist drops without an answer.
	memberlistUnknownMsg = 200
	// maxErrorReplySize bounds memberlist's answer to a message that it cannot open.
	maxErrorReplySize = 1024
)

// Identify asks the gossip port at to whether it has the cluster's name and keys. It changes
// nothing there, and works with all releases. It takes at most a second.
//
// The question travels over TCP, so only a host that receives packets for the address can
// answer. A forged source address is not enough.
//
// memberlist closes a connection with another cluster's name, and answers a message that it
// cannot open with an error that it seals with its own key. So the first connection tests
// whether the member opens our messages, and the second whether we open the member's.
func Identify(ctx context.Context, from netip.Addr, to netip.AddrPort, cluster string, keys *seal.Keyring, purpose string) Identity {
	ctx, cancel := context.WithTimeout(ctx, identifyTimeout)
	defer cancel()
	ownKeys := keys.Derive(purpose, 32)
	switch reply, err := exchangeMessage(ctx, from, to, cluster, ownKeys[0]); {
	case err != nil:
		return NoAnswer
	case reply != nil:
		return OtherKey
	}
	unknownKey := make([]byte, 32)
	rand.Read(unknownKey)
	switch reply, err := exchangeMessage(ctx, from, to, cluster, unknownKey); {
	case err != nil:
		return NoAnswer
	case reply == nil:
		return OtherCluster
	case slices.ContainsFunc(ownKeys, func(key []byte) bool { return opensReply(key, reply, cluster) }):
		return SameCluster
	}
	return OtherKey
}

// exchangeMessage sends a message without effect, sealed with key. It returns the sealed reply,
// or nil if the other side closes the connection without one.
func exchangeMessage(ctx context.Context, from netip.Addr, to netip.AddrPort, cluster string, key []byte) ([]byte, error) {
	d := net.Dialer{Timeout: identifyDialTimeout, LocalAddr: &net.TCPAddr{IP: from.AsSlice()}}
	c, err := d.DialContext(ctx, "tcp", to.String())
	if err != nil {
		return nil, err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	aead := newGossipAEAD(key)
	header := binary.BigEndian.AppendUint32([]byte{memberlistEncryptMsg}, uint32(2+aead.Overhead()))
	message := slices.Concat([]byte{memberlistFirstByte, byte(len(cluster))}, []byte(cluster), header, []byte{memberlistEncryptionVersion})
	if _, err := c.Write(aead.Seal(message, nil, []byte{memberlistUnknownMsg}, append(header, cluster...))); err != nil {
		return nil, err
	}
	return readSealedReply(c)
}

var errNotGossip = errors.New("the answer is not gossip")

// readSealedReply reads one sealed message with its header. It returns nil if the connection ends
// before the first byte.
func readSealedReply(r io.Reader) ([]byte, error) {
	reply := make([]byte, memberlistHeaderSize, memberlistHeaderSize+maxErrorReplySize)
	if n, err := io.ReadFull(r, reply); n == 0 && (errors.Is(err, io.EOF) || errors.Is(err, unix.ECONNRESET)) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	size := binary.BigEndian.Uint32(reply[1:])
	if reply[0] != memberlistEncryptMsg || size == 0 || size > maxErrorReplySize {
		return nil, errNotGossip
	}
	reply = reply[:memberlistHeaderSize+size]
	if _, err := io.ReadFull(r, reply[memberlistHeaderSize:]); err != nil {
		return nil, err
	}
	return reply, nil
}

func opensReply(key, reply []byte, cluster string) bool {
	_, err := newGossipAEAD(key).Open(nil, nil, reply[memberlistHeaderSize+1:], slices.Concat(reply[:memberlistHeaderSize], []byte(cluster)))
	return err == nil
}

// newGossipAEAD returns AES-GCM that puts a random nonce before the ciphertext, as memberlist
// does.
func newGossipAEAD(key []byte) cipher.AEAD {
	block, err := aes.NewCipher(key)
	if err != nil {
		// This fails only for a key size that AES does not have.
		panic("gossip: " + err.Error())
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		// This fails only for a cipher that is not AES.
		panic("gossip: " + err.Error())
	}
	return aead
}
