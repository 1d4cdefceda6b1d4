package conntable

import "encoding/binary"

const (
	segmentBits = 10
	segmentLen  = 1 << segmentBits
)

// An arena holds values of T in segments of fixed size. It grows one segment at a
// time and never moves a value. So growth copies no values, and ids stay valid. A T
// without pointers costs the garbage collector nothing.
//
// Ids count from 1. 0 means none, so zeroed links are empty.
type arena[T any] struct {
	segments []*[segmentLen]T
	// used counts the ids that were ever handed out.
	used uint32
}

// at returns the value of id, which must have been handed out.
func (a *arena[T]) at(id uint32) *T {
	return &a.segments[id>>segmentBits][id&(segmentLen-1)]
}

// alloc hands out a new id.
func (a *arena[T]) alloc() uint32 {
	a.used++
	if int(a.used>>segmentBits) == len(a.segments) {
		a.segments = append(a.segments, new([segmentLen]T))
	}
	return a.used
}

// An addrPool holds IPv6 client addresses. A free slot stores the next free id in its first
// bytes.
type addrPool struct {
	arena    arena[[16]byte]
	freeHead uint32
}

func (a *addrPool) add(addr [16]byte) uint32 {
	id := a.freeHead
	if id == 0 {
		id = a.arena.alloc()
	} else {
		a.freeHead = binary.NativeEndian.Uint32(a.arena.at(id)[:])
	}
	*a.arena.at(id) = addr
	return id
}

func (a *addrPool) remove(id uint32) {
	binary.NativeEndian.PutUint32(a.arena.at(id)[:], a.freeHead)
	a.freeHead = id
}
