package transport

import (
	"net"

	"saru/internal/seal"
)

// A FrameConn sends and receives encrypted Ethernet frames. Unlike a bare Path, it decrypts
// what it receives, and allocates memory for that. So the engine uses a Path, and everything
// else a FrameConn.
type FrameConn struct {
	*Path
	// SkipsFramesToOwnMAC makes ReadWaitingFrames skip the frames that are addressed to the
	// interface's own MAC.
	SkipsFramesToOwnMAC bool
	// OnlyFrom, unless nil, makes it skip the frames of other senders.
	OnlyFrom net.HardwareAddr

	opener *seal.Opener
	batch  Batch
}

// OpenFrameConn opens a FrameConn that sends to mac. purpose selects the key: see package
// seal. With the purpose of heartbeats it receives heartbeats, and otherwise frames of
// NonHeartbeatEtherType.
func OpenFrameConn(ifi *net.Interface, mac net.HardwareAddr, keys *seal.Keyring, purpose string) (*FrameConn, error) {
	frameType := uint16(NonHeartbeatEtherType)
	if purpose == HeartbeatKeyPurpose {
		frameType = heartbeatEtherType
	}
	path, err := OpenFramePath(frameType, ifi, mac, seal.NewSealer(keys, purpose))
	if err != nil {
		return nil, err
	}
	return &FrameConn{Path: path, opener: seal.NewOpener(keys, purpose)}, nil
}

// ReadWaitingFrames passes the decrypted payload of each waiting frame to handle, up to a limit. It
// returns how many frames could not be decrypted. It never blocks.
func (c *FrameConn) ReadWaitingFrames(handle func(plain []byte)) (refused uint64) {
	c.ReadWaiting(&c.batch, func(d Datagram) {
		if c.SkipsFramesToOwnMAC && !c.IsFlooded(d) {
			return
		}
		if c.OnlyFrom != nil && [6]byte(c.OnlyFrom) != d.FromMAC {
			return
		}
		plain, _, _, err := c.opener.Open(nil, d.Sealed)
		if err == nil {
			handle(plain)
			return
		}
		refused++
	})
	return refused
}
