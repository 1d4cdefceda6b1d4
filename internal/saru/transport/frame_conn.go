package transport

import (
	"net"

	"saru/internal/seal"
)

// A FrameConn is a Path of Ethernet frames that also opens the frames that it receives. It is
// for all users of frames but the engine. Unlike a bare Path, it allocates.
type FrameConn struct {
	*Path
	// FloodedOnly makes Drain skip the frames to the interface's own MAC.
	FloodedOnly bool

	opener *seal.Opener
	buf    []byte
}

// OpenFrameConn opens a FrameConn that sends to mac. purpose selects the key: see package
// seal. With the purpose of heartbeats it receives heartbeats, and otherwise frames of
// OtherEtherType.
func OpenFrameConn(ifi *net.Interface, mac net.HardwareAddr, keys *seal.Keyring, purpose string) (*FrameConn, error) {
	frameType := uint16(OtherEtherType)
	if purpose == Purpose {
		frameType = heartbeatEtherType
	}
	path, err := OpenFramesOf(frameType, ifi, mac, seal.NewSealer(keys, purpose))
	if err != nil {
		return nil, err
	}
	return &FrameConn{Path: path, opener: seal.NewOpener(keys, purpose), buf: make([]byte, MaxDatagram)}, nil
}

// Drain passes the payload of each waiting frame to handle, for at most DrainLimit frames.
// It returns how many frames did not open. It never blocks.
func (c *FrameConn) Drain(handle func(plain []byte)) (refused uint64) {
	for range DrainLimit {
		sealed, _ := c.Receive(c.buf)
		if sealed == nil {
			break
		}
		if c.FloodedOnly && [6]byte(c.buf) != [6]byte(c.Header) {
			continue
		}
		if plain, _, _, err := c.opener.Open(nil, sealed); err != nil {
			refused++
		} else {
			handle(plain)
		}
	}
	return refused
}
