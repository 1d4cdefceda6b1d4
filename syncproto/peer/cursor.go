package peer

import (
	"math"
	"net/netip"

	"saru/conntable"
	"saru/internal/bytereader"
)

// A cursor adds the field types of this protocol to a bytereader.Reader.
type cursor struct{ bytereader.Reader }

func newCursor(message []byte) *cursor { return &cursor{bytereader.New(message)} }

// near reads the difference to clock, in the shortest form of a signed varint,
// and returns the sum, at most conntable.MaxClock.
func (c *cursor) near(clock uint64) uint64 {
	u := c.Uvarint(math.MaxUint64)
	v := int64(clock) + (int64(u>>1) ^ -int64(u&1))
	if v < 0 || v > conntable.MaxClock {
		c.Fail()
		return 0
	}
	return uint64(v)
}

func (c *cursor) addr(v6 bool) netip.Addr {
	if v6 {
		if p := c.Bytes(16); p != nil {
			return netip.AddrFrom16([16]byte(p))
		}
		return netip.Addr{}
	}
	if p := c.Bytes(4); p != nil {
		return netip.AddrFrom4([4]byte(p))
	}
	return netip.Addr{}
}

func appendAddr(b []byte, a netip.Addr, v6 bool) []byte {
	if v6 {
		p := a.As16()
		return append(b, p[:]...)
	}
	p := a.As4()
	return append(b, p[:]...)
}
