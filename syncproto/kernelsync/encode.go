package kernelsync

import (
	"encoding/binary"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"time"

	"saru/conntable"
)

// AppendMessage appends one version 1 message to dst. It encodes the first of conns,
// up to max bytes (HeaderSize to MaxSize) and MaxRecords records. It returns the
// extended slice and the number of records. If conns[0] cannot be encoded, it returns
// dst unchanged and an error; the caller skips that connection.
//
// Flags go out as they are: the receiver masks them. Timeout is rounded up to
// whole seconds; 0 lets the receiver use its own table.
func AppendMessage(dst []byte, syncID uint8, max int, conns []conntable.Connection) ([]byte, int, error) {
	start := len(dst)
	max = min(max, MaxSize)
	dst = append(dst, 0, syncID, 0, 0, 0, version1, 0, 0)
	n, end := 0, len(dst)
	for n < len(conns) && n < MaxRecords {
		c := &conns[n]
		length, err := recordLen(c)
		at := start + roundUpTo4(end-start)
		if err == nil && at+length-start > max {
			err = fmt.Errorf("kernelsync: record of %d bytes does not fit a message of %d", length, max)
		}
		if err != nil {
			if n == 0 {
				return dst[:start], 0, err
			}
			break
		}
		for len(dst) < at {
			dst = append(dst, 0)
		}
		dst = appendRecord(dst, c, length)
		end = len(dst)
		n++
	}
	binary.BigEndian.PutUint16(dst[start+2:], uint16(end-start))
	dst[start+4] = uint8(n)
	return dst, n, nil
}

// recordLen returns the length of c's record, or an error if c cannot be encoded.
func recordLen(c *conntable.Connection) (int, error) {
	n := RecordSize4
	client := c.Client.Addr()
	virtual := c.Virtual.Addr()
	dest := c.Dest.Addr()
	switch {
	case client.Is4() && virtual.Is4() && dest.Is4():
	case client.Is6() && virtual.Is6() && dest.Is6():
		n = RecordSize6
	default:
		return 0, fmt.Errorf("kernelsync: addresses %v, %v and %v are not of one family", client, virtual, dest)
	}
	if c.Seq != nil {
		n += 2 + seqDataSize
	}
	if len(c.PEName) > maxPEName {
		return 0, fmt.Errorf("kernelsync: persistence engine name of %d bytes; at most %d", len(c.PEName), maxPEName)
	}
	if len(c.PEData) > maxPEData {
		return 0, fmt.Errorf("kernelsync: persistence data of %d bytes; at most %d", len(c.PEData), maxPEData)
	}
	if len(c.PEData) > 0 {
		n += 2 + len(c.PEData)
	}
	if c.PEName != "" {
		n += 2 + len(c.PEName)
	}
	return n, nil
}

func appendRecord(dst []byte, c *conntable.Connection, length int) []byte {
	kind := uint8(0)
	if c.Client.Addr().Is6() {
		kind = typeIPv6
	}
	flags := c.Flags
	if c.Template {
		flags |= conntable.FlagTemplate
	}
	// The fixed part is written in place. The compiler knows an array's length, and so checks no
	// bounds.
	at := len(dst)
	if cap(dst)-at < RecordSize4 {
		dst = slices.Grow(dst, RecordSize4)
	}
	b := (*[RecordSize4]byte)(dst[at : at+RecordSize4])
	b[0], b[1] = kind, c.Protocol
	binary.BigEndian.PutUint16(b[2:], uint16(length))
	binary.BigEndian.PutUint32(b[4:], flags)
	binary.BigEndian.PutUint16(b[8:], c.State)
	binary.BigEndian.PutUint16(b[10:], c.Client.Port())
	binary.BigEndian.PutUint16(b[12:], c.Virtual.Port())
	binary.BigEndian.PutUint16(b[14:], c.Dest.Port())
	binary.BigEndian.PutUint32(b[16:], c.FWMark)
	binary.BigEndian.PutUint32(b[20:], ceilSeconds(c.Timeout))
	const addrsAt = 24
	if kind == typeIPv6 {
		dst = appendAddr(dst[:at+addrsAt], c.Client.Addr())
		dst = appendAddr(dst, c.Virtual.Addr())
		dst = appendAddr(dst, c.Dest.Addr())
	} else {
		*(*[4]byte)(b[addrsAt:]) = c.Client.Addr().As4()
		*(*[4]byte)(b[addrsAt+4:]) = c.Virtual.Addr().As4()
		*(*[4]byte)(b[addrsAt+8:]) = c.Dest.Addr().As4()
		dst = dst[:at+RecordSize4]
	}
	if c.Seq != nil {
		dst = append(dst, optSeqData, seqDataSize)
		dst = appendSeq(dst, c.Seq.In)
		dst = appendSeq(dst, c.Seq.Out)
	}
	if len(c.PEData) > 0 {
		dst = append(dst, optPEData, uint8(len(c.PEData)))
		dst = append(dst, c.PEData...)
	}
	if c.PEName != "" {
		dst = append(dst, optPEName, uint8(len(c.PEName)))
		dst = append(dst, c.PEName...)
	}
	return dst
}

func appendAddr(dst []byte, a netip.Addr) []byte {
	if a.Is4() {
		b := a.As4()
		return append(dst, b[:]...)
	}
	b := a.As16()
	return append(dst, b[:]...)
}

func appendSeq(dst []byte, s conntable.Seq) []byte {
	dst = binary.BigEndian.AppendUint32(dst, s.Init)
	dst = binary.BigEndian.AppendUint32(dst, s.Delta)
	return binary.BigEndian.AppendUint32(dst, s.Prev)
}

func ceilSeconds(d time.Duration) uint32 {
	d = max(d, 0)
	s := d / time.Second
	if d%time.Second > 0 {
		s++
	}
	return uint32(min(s, math.MaxUint32))
}
