// Package bytereader reads the fields of a binary message, in network byte order.
//
// A Reader remembers its first failure, and returns zero values from then on. So a
// parser reads all fields without checking each one, and calls Failed at the end. No
// input makes a Reader panic, and a Reader never allocates.
package bytereader

import "encoding/binary"

// A Reader consumes a message from its beginning. The zero value reads an empty message.
type Reader struct {
	unread []byte
	failed bool
}

// New returns a Reader of message.
func New(message []byte) Reader { return Reader{unread: message} }

// Failed reports whether a read went past the end, or the message was found invalid.
func (r *Reader) Failed() bool { return r.failed }

// Fail marks the message as invalid.
func (r *Reader) Fail() { r.failed = true }

// Require marks the message as invalid unless ok is true.
func (r *Reader) Require(ok bool) { r.failed = r.failed || !ok }

// Len returns the number of unread bytes. After a failure it no longer decreases, so a
// loop over the message must also check Failed.
func (r *Reader) Len() int { return len(r.unread) }

// Rest returns the unread bytes without consuming them.
func (r *Reader) Rest() []byte { return r.unread }

// Bytes consumes n bytes and returns them without copying. It returns nil on failure.
func (r *Reader) Bytes(n int) []byte {
	if r.failed || uint(n) > uint(len(r.unread)) {
		r.failed = true
		return nil
	}
	b := r.unread[:n]
	r.unread = r.unread[n:]
	return b
}

// LengthPrefixedBytes consumes a length of one byte, and returns that many following bytes.
func (r *Reader) LengthPrefixedBytes() []byte { return r.Bytes(int(r.Uint8())) }

// Uint8 consumes one byte.
func (r *Reader) Uint8() uint8 {
	if b := r.Bytes(1); b != nil {
		return b[0]
	}
	return 0
}

// Uint16 consumes a number of two bytes.
func (r *Reader) Uint16() uint16 {
	if b := r.Bytes(2); b != nil {
		return binary.BigEndian.Uint16(b)
	}
	return 0
}

// Uint32 consumes a number of four bytes.
func (r *Reader) Uint32() uint32 {
	if b := r.Bytes(4); b != nil {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

// Uint64 consumes a number of eight bytes.
func (r *Reader) Uint64() uint64 {
	if b := r.Bytes(8); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

// Uvarint consumes a varint of package encoding/binary. It fails if the number exceeds
// limit, or is not in its shortest form.
func (r *Reader) Uvarint(limit uint64) uint64 {
	v, n := binary.Uvarint(r.unread)
	isPadded := n > 1 && r.unread[n-1] == 0
	if r.failed || n <= 0 || v > limit || isPadded {
		r.failed = true
		return 0
	}
	r.unread = r.unread[n:]
	return v
}
