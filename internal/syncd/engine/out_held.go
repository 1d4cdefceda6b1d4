package engine

import "saru/ipvs/usersync"

// maxHeldConns bounds the connections that began within the window. That is 400,000 a second
// for the default window. Beyond it the oldest are announced early.
const maxHeldConns = 1 << 14

// heldConns holds young TCP connections before they reach the mirror, in the order of their
// first packets. The zero value is empty. It is not safe for concurrent use.
type heldConns struct {
	// slots is a ring. It is allocated at the first use, so a quiet director never has it.
	slots []heldConn
	// The slots in use are those from first up to next, modulo maxHeldConns.
	first, next  uint32
	slotByCookie map[uint64]uint32
}

// A heldConn is the newest event of one connection.
type heldConn struct {
	event usersync.Record
	// firstStamp is the timestamp of the connection's first packet.
	firstStamp uint64
	isRemoved  bool
}

// isFull reports whether the oldest connection must be removed before the next add.
func (h *heldConns) isFull() bool { return h.next-h.first == maxHeldConns }

// add holds the connection whose first event is k. No connection with its cookie may be held.
func (h *heldConns) add(k *usersync.Record) {
	if h.slots == nil {
		h.slots, h.slotByCookie = make([]heldConn, maxHeldConns), map[uint64]uint32{}
	}
	c := &h.slots[h.next%maxHeldConns]
	c.event = *k
	c.firstStamp = k.Stamp
	c.isRemoved = false
	h.slotByCookie[k.Cookie] = h.next % maxHeldConns
	h.next++
}

// find returns the connection that has this cookie, or nil.
func (h *heldConns) find(cookie uint64) *heldConn {
	if i, ok := h.slotByCookie[cookie]; ok {
		return &h.slots[i]
	}
	return nil
}

// oldest returns the connection that was added first, or nil.
func (h *heldConns) oldest() *heldConn {
	if h.first == h.next {
		return nil
	}
	return &h.slots[h.first%maxHeldConns]
}

// remove stops holding c, which stays readable until the next add.
func (h *heldConns) remove(c *heldConn) {
	c.isRemoved = true
	delete(h.slotByCookie, c.event.Cookie)
	for h.first != h.next && h.slots[h.first%maxHeldConns].isRemoved {
		h.first++
	}
	// Starting again at the first slot keeps a light load within few pages.
	if h.first == h.next {
		h.first, h.next = 0, 0
	}
}
