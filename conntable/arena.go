package conntable

import "encoding/binary"

const (
	arenaSegmentBits = 10
	arenaSegmentLen  = 1 << arenaSegmentBits
)

// An arena holds values of T in segments of fixed size. It grows one segment at a
// time and never moves a value. So growth copies no values, and ids stay valid. A T
// without pointers costs the garbage collector nothing.
//
// Ids count from 1. 0 means none, so zeroed links are empty.
type arena[T any] struct {
	segments []*[arenaSegmentLen]T
	// highestID is the highest id that alloc has returned, and so the number of slots.
	highestID uint32
}

// at returns the value of id, which must have been handed out.
func (a *arena[T]) at(id uint32) *T {
	segment := a.segments[id>>arenaSegmentBits]
	// The compiler's own check would read the segment's first byte, which is a further cache miss.
	if segment == nil {
		panic("conntable: a segment is missing")
	}
	return &segment[id&(arenaSegmentLen-1)]
}

// alloc hands out a new id.
func (a *arena[T]) alloc() uint32 {
	a.highestID++
	if int(a.highestID>>arenaSegmentBits) == len(a.segments) {
		a.segments = append(a.segments, new([arenaSegmentLen]T))
	}
	return a.highestID
}

// An ipv6AddrPool holds IPv6 client addresses. A free slot stores the next free id in its first
// bytes.
type ipv6AddrPool struct {
	arena       arena[[16]byte]
	firstFreeID uint32
}

func (a *ipv6AddrPool) add(addr [16]byte) uint32 {
	id := a.firstFreeID
	if id == 0 {
		id = a.arena.alloc()
	} else {
		a.firstFreeID = binary.NativeEndian.Uint32(a.arena.at(id)[:])
	}
	*a.arena.at(id) = addr
	return id
}

func (a *ipv6AddrPool) remove(id uint32) {
	binary.NativeEndian.PutUint32(a.arena.at(id)[:], a.firstFreeID)
	a.firstFreeID = id
}
