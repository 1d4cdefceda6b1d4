package membership

import "encoding/binary"

// macsSize is the size of MACs on the wire.
const macsSize = 12

// MACs holds the Ethernet addresses of a director's own interfaces. Heartbeats carry them, so
// that they are authenticated, and are known as soon as the director's buckets are.
type MACs struct {
	// Clients is the address on the clients' LAN. It is zero on a node without a share.
	Clients [6]byte
	// Inside is the address on the real servers' LAN under LVS-NAT, and otherwise zero.
	Inside [6]byte
}

// SetMACs replaces Config.MACs, from the next heartbeat on.
func (c *Core) SetMACs(m MACs) { c.cfg.MACs = m }

func (m *MACs) append(b []byte) []byte { return append(append(b, m.Clients[:]...), m.Inside[:]...) }

func (r *messageReader) readMACs() MACs {
	var b [macsSize]byte
	binary.BigEndian.PutUint64(b[:], r.Uint64())
	binary.BigEndian.PutUint32(b[8:], r.Uint32())
	return MACs{[6]byte(b[:6]), [6]byte(b[6:])}
}
