package gossip

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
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
	own := messageSealer{keys, purpose, cluster}
	switch reply, err := exchangeMessage(ctx, from, to, own); {
	case err != nil:
		return NoAnswer
	case reply != nil:
		return OtherKey
	}
	// A new key is always valid.
	unknownKeys, _ := seal.ParseKeyring([]byte(seal.NewKey()))
	switch reply, err := exchangeMessage(ctx, from, to, messageSealer{unknownKeys, purpose, cluster}); {
	case err != nil:
		return NoAnswer
	case reply == nil:
		return OtherCluster
	case own.opensStreamMessage(reply):
		return SameCluster
	}
	return OtherKey
}

// exchangeMessage sends a message without effect. It returns the sealed reply,
// or nil if the other side closes the connection without one.
func exchangeMessage(ctx context.Context, from netip.Addr, to netip.AddrPort, sealer messageSealer) ([]byte, error) {
	d := net.Dialer{Timeout: identifyDialTimeout, LocalAddr: &net.TCPAddr{IP: from.AsSlice()}}
	c, err := d.DialContext(ctx, "tcp", to.String())
	if err != nil {
		return nil, err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	if _, err := c.Write(append(sealer.labelHeader(), sealer.sealStreamMessage([]byte{memberlistUnknownMsg})...)); err != nil {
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
