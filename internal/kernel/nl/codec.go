package nl

import (
	"encoding/binary"

	"golang.org/x/sys/unix"
)

// The layouts are those of linux/netlink.h. Sizes are in bytes, and the headers are in
// host byte order. A length includes the header, but not the padding.
//
//	message    length 4 | type 2 | flags 2 | sequence 4 | port 4 | body  | padding to 4
//	attribute  length 2 | type 2                                 | value | padding to 4

// attrTypeFlags are the bits of an attribute's type that describe its value.
const attrTypeFlags = unix.NLA_F_NESTED | unix.NLA_F_NET_BYTEORDER

// align rounds the length of a message or an attribute up to include its padding.
func align(n int) int { return (n + unix.NLA_ALIGNTO - 1) &^ (unix.NLA_ALIGNTO - 1) }

// A Header is the header of a message, without its length and port.
type Header struct {
	Type, Flags uint16
	Seq         uint32
}

// CutMessage splits b into its first message and the rest. It reports false if b does
// not begin with a whole message. The last message may lack its padding.
func CutMessage(b []byte) (h Header, body, rest []byte, ok bool) {
	if len(b) < unix.NLMSG_HDRLEN {
		return Header{}, nil, nil, false
	}
	size := int(binary.NativeEndian.Uint32(b))
	if size < unix.NLMSG_HDRLEN || size > len(b) {
		return Header{}, nil, nil, false
	}
	h = Header{binary.NativeEndian.Uint16(b[4:]), binary.NativeEndian.Uint16(b[6:]), binary.NativeEndian.Uint32(b[8:])}
	return h, b[unix.NLMSG_HDRLEN:size], b[min(align(size), len(b)):], true
}

// BeginMessage appends the header of a message to b. The caller appends the body, and
// then passes start to EndMessage.
func BeginMessage(b []byte, h Header) (_ []byte, start int) {
	start = len(b)
	b = append(b, make([]byte, unix.NLMSG_HDRLEN)...)
	binary.NativeEndian.PutUint16(b[start+4:], h.Type)
	binary.NativeEndian.PutUint16(b[start+6:], h.Flags)
	binary.NativeEndian.PutUint32(b[start+8:], h.Seq)
	return b, start
}

// EndMessage sets the length of the message that begins at start and ends with b. It
// adds no padding, since a body of fixed headers and attributes needs none.
func EndMessage(b []byte, start int) []byte {
	binary.NativeEndian.PutUint32(b[start:], uint32(len(b)-start))
	return b
}

// CutAttr splits b into its first attribute and the rest. The type is returned without
// its flags. CutAttr reports false if b does not begin with a whole attribute. The last
// attribute may lack its padding.
func CutAttr(b []byte) (typ uint16, value, rest []byte, ok bool) {
	if len(b) < unix.NLA_HDRLEN {
		return 0, nil, nil, false
	}
	size := int(binary.NativeEndian.Uint16(b))
	if size < unix.NLA_HDRLEN || size > len(b) {
		return 0, nil, nil, false
	}
	typ = binary.NativeEndian.Uint16(b[2:]) &^ attrTypeFlags
	return typ, b[unix.NLA_HDRLEN:size], b[min(align(size), len(b)):], true
}

// FindAttr returns the value of the first attribute of a type. It returns nil if there is
// none before the end of attrs, or before a malformed attribute.
func FindAttr(attrs []byte, want uint16) AttrValue {
	for {
		typ, value, rest, ok := CutAttr(attrs)
		if !ok || typ == want {
			return value
		}
		attrs = rest
	}
}

// IndexAttrs stores the value of each attribute in byType, at the index of its type. It
// skips types beyond the end of byType, and reports whether attrs is well formed.
func IndexAttrs(attrs []byte, byType []AttrValue) bool {
	for len(attrs) > 0 {
		typ, value, rest, ok := CutAttr(attrs)
		if !ok {
			return false
		}
		if int(typ) < len(byType) {
			byType[typ] = value
		}
		attrs = rest
	}
	return true
}

// An AttrValue is the content of an attribute. Its methods return 0 if the attribute is
// missing or too short.
type AttrValue []byte

// Uint8 returns the first byte.
func (v AttrValue) Uint8() uint8 {
	if len(v) < 1 {
		return 0
	}
	return v[0]
}

// Uint16 returns a number in host byte order.
func (v AttrValue) Uint16() uint16 {
	if len(v) < 2 {
		return 0
	}
	return binary.NativeEndian.Uint16(v)
}

// Uint32 returns a number in host byte order.
func (v AttrValue) Uint32() uint32 {
	if len(v) < 4 {
		return 0
	}
	return binary.NativeEndian.Uint32(v)
}

// Port returns a port number, which is in network byte order.
func (v AttrValue) Port() uint16 {
	if len(v) < 2 {
		return 0
	}
	return binary.BigEndian.Uint16(v)
}

// BeginAttr appends the header of an attribute to b. The caller appends the value, and
// then passes start to EndAttr.
func BeginAttr(b []byte, typ uint16) (_ []byte, start int) {
	return binary.NativeEndian.AppendUint16(append(b, 0, 0), typ), len(b)
}

// BeginNested is BeginAttr for an attribute whose value consists of attributes.
func BeginNested(b []byte, typ uint16) (_ []byte, start int) {
	return BeginAttr(b, typ|unix.NLA_F_NESTED)
}

// EndAttr sets the length of the attribute that begins at start and ends with b, and
// pads it. The attribute must be shorter than 64 KiB.
func EndAttr(b []byte, start int) []byte {
	size := len(b) - start
	binary.NativeEndian.PutUint16(b[start:], uint16(size))
	for ; size%unix.NLA_ALIGNTO != 0; size++ {
		b = append(b, 0)
	}
	return b
}

// AppendAttr appends an attribute with the given value, which may be empty.
func AppendAttr(b []byte, typ uint16, value ...byte) []byte {
	b, start := BeginAttr(b, typ)
	return EndAttr(append(b, value...), start)
}

// AppendString appends an attribute that holds s and a terminating zero.
func AppendString(b []byte, typ uint16, s string) []byte {
	b, start := BeginAttr(b, typ)
	return EndAttr(append(append(b, s...), 0), start)
}

// AppendUint16 appends an attribute that holds a number in host byte order.
func AppendUint16(b []byte, typ, value uint16) []byte {
	b, start := BeginAttr(b, typ)
	return EndAttr(binary.NativeEndian.AppendUint16(b, value), start)
}

// AppendUint32 appends one attribute that holds the numbers in host byte order.
func AppendUint32(b []byte, typ uint16, values ...uint32) []byte {
	b, start := BeginAttr(b, typ)
	for _, v := range values {
		b = binary.NativeEndian.AppendUint32(b, v)
	}
	return EndAttr(b, start)
}

// AppendBigEndian32 appends one attribute that holds the numbers in network byte order.
func AppendBigEndian32(b []byte, typ uint16, values ...uint32) []byte {
	b, start := BeginAttr(b, typ)
	for _, v := range values {
		b = binary.BigEndian.AppendUint32(b, v)
	}
	return EndAttr(b, start)
}

// AppendPort appends an attribute that holds a port number in network byte order.
func AppendPort(b []byte, typ, port uint16) []byte {
	return AppendAttr(b, typ, byte(port>>8), byte(port))
}
