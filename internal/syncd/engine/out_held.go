package engine

import (
	"saru/conntable"
	"saru/ipvs/usersync"
)

// maxHeldConns bounds the connections that began within the window. That is 400,000 a second
// for the default window. Beyond it the oldest are announced early.
const (
	maxHeldConns = 1 << heldSlotBits
	heldSlotBits = 14
	// heldChunkSize is the number of slots that are allocated together.
	heldChunkSize = 256
)

// heldConns holds young TCP connections before they reach the mirror, in the order of their
// first packets. The zero value is empty. It is not safe for concurrent use.
type heldConns struct {
	// chunks has a ring of slots. Each chunk is allocated at its first use, so one burst on a quiet
	// director does not cost the whole ring for ever.
	chunks [maxHeldConns / heldChunkSize]*[heldChunkSize]heldConn
	// The slots in use are those from first up to next, modulo maxHeldConns.
	first, next uint32
	// chainHeads is a hash table by cookie, chained through heldConn.chainNext. Every event is
	// looked up there, and a map would cost several times as much.
	chainHeads *[maxHeldConns]*heldConn
}

// A heldConn is the newest event of one connection.
type heldConn struct {
	event usersync.Record
	// firstStamp is the timestamp of the connection's first packet.
	firstStamp uint64
	chainNext  *heldConn
	isRemoved  bool
}

// isFull reports whether the oldest connection must be removed before the next add.
func (h *heldConns) isFull() bool { return h.next-h.first == maxHeldConns }

// add holds the connection whose first event is k. No connection with its cookie may be held.
func (h *heldConns) add(k *usersync.Record) {
	if h.chainHeads == nil {
		h.chainHeads = new([maxHeldConns]*heldConn)
	}
	if chunk := &h.chunks[h.next%maxHeldConns/heldChunkSize]; *chunk == nil {
		*chunk = new([heldChunkSize]heldConn)
	}
	c := h.slotAt(h.next)
	c.event = *k
	c.firstStamp = k.Stamp
	c.isRemoved = false
	head := h.chainHeadOf(k.Cookie)
	c.chainNext = *head
	*head = c
	h.next++
}

func (h *heldConns) slotAt(i uint32) *heldConn {
	return &h.chunks[i%maxHeldConns/heldChunkSize][i%heldChunkSize]
}

// chainHeadOf hashes with 2^64 over the golden ratio. Clients cannot choose the kernel's cookies.
func (h *heldConns) chainHeadOf(cookie uint64) **heldConn {
	return &h.chainHeads[cookie*0x9e3779b97f4a7c15>>(64-heldSlotBits)]
}

// find returns the connection that has this cookie, or nil.
func (h *heldConns) find(cookie uint64) *heldConn {
	if h.first == h.next {
		return nil
	}
	c := *h.chainHeadOf(cookie)
	for c != nil && c.event.Cookie != cookie {
		c = c.chainNext
	}
	return c
}

// keys yields the key of each held connection.
func (h *heldConns) keys(yield func(conntable.Key) bool) {
	for i := h.first; i != h.next; i++ {
		if c := h.slotAt(i); !c.isRemoved && !yield(c.event.Key) {
			return
		}
	}
}

// oldest returns the connection that was added first, or nil.
func (h *heldConns) oldest() *heldConn {
	if h.first == h.next {
		return nil
	}
	return h.slotAt(h.first)
}

// remove stops holding c, which stays readable until the next add.
func (h *heldConns) remove(c *heldConn) {
	c.isRemoved = true
	link := h.chainHeadOf(c.event.Cookie)
	for *link != c {
		link = &(*link).chainNext
	}
	*link = c.chainNext
	for h.first != h.next && h.slotAt(h.first).isRemoved {
		h.first++
	}
	// Starting again at the first slot keeps a light load within few pages.
	if h.first == h.next {
		h.first, h.next = 0, 0
	}
}
