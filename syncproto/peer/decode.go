package peer

import (
	"math"
	"net/netip"
	"slices"
	"time"

	"saru/conntable"
)

// An origin holds the header fields that apply to all records of a message.
type origin struct {
	clock  uint64
	sender conntable.NodeID // default node of the versions
	age    time.Duration    // since the message was first sent
}

// A decoder reads records. It reuses one Record, to avoid allocations.
type decoder struct{ r conntable.Record }

// records calls deliver for each record in b. deliver may retain only the record's
// Seq and PEData.
func (d *decoder) records(b []byte, m *origin, deliver func(*conntable.Record)) error {
	c := newCursor(b)
	r := &d.r
	*r = conntable.Record{}
	var what uint8
	for first := true; c.Len() > 0; first = false {
		changes, count := c.Uint8(), 1
		if changes&changeMany != 0 {
			count = int(c.Uint8())
		}
		if count == 0 || first && changes&changeKind == 0 {
			return errGroups
		}
		decodeHead(c, changes, &what, r)
		for dest := r.Dest; count > 0; count-- {
			m.decodeOne(c, what, r)
			if c.Failed() {
				return errGroups
			}
			deliver(r)
			if what&whatExtras != 0 {
				r.Dest = dest // the group's
			}
		}
	}
	return nil
}

// decodeHead applies a group's header to r, which holds the previous group's
// fields.
func decodeHead(c *cursor, changes uint8, what *uint8, r *conntable.Record) {
	if changes&changeKind != 0 {
		was := *what
		*what = decodeKind(c, r)
		if !r.Virtual.IsValid() || (was^*what)&what6 != 0 {
			r.Virtual, r.Dest = noAddr(*what), noAddr(*what)
		}
	}
	vaddr, vport := c.tail(r.Virtual.Addr(), changes&changeVirtual), r.Virtual.Port()
	if changes&changeVirtualPort != 0 {
		vport = c.Uint16()
	}
	daddr, dport := c.tail(r.Dest.Addr(), changes&changeDest>>destShift), destPort(r.Virtual.Port(), r.Dest.Port(), vport)
	if changes&changeDestPort != 0 {
		dport = c.Uint16()
	}
	r.Virtual, r.Dest = netip.AddrPortFrom(vaddr, vport), netip.AddrPortFrom(daddr, dport)
}

func decodeKind(c *cursor, r *conntable.Record) (what uint8) {
	what = c.Uint8()
	if what&^whatKnown != 0 {
		c.Fail()
	}
	r.Deleted = what&whatGone != 0
	r.Protocol = c.Uint8()
	r.State = uint16(c.Uint8())
	setFlags(r, c.Uint16())
	r.Timeout = time.Duration(c.Uvarint(maxTimeout)) * time.Second
	r.FWMark = 0
	if what&whatMark != 0 {
		r.FWMark = uint32(c.Uvarint(math.MaxUint32))
	}
	return what
}

func setFlags(r *conntable.Record, flags uint16) {
	r.Flags = uint32(flags) & conntable.FlagBackupMask
	r.Template = r.Flags&conntable.FlagTemplate != 0
}

// tail reads an address. shared says how much of its prefix is taken from before.
func (c *cursor) tail(before netip.Addr, shared uint8) netip.Addr {
	if shared == sharedAll {
		return before
	}
	if before.Is4() {
		a := before.As4()
		c.fill(a[:], shared)
		return netip.AddrFrom4(a)
	}
	a := before.As16()
	c.fill(a[:], shared)
	return netip.AddrFrom16(a)
}

func (c *cursor) fill(a []byte, shared uint8) {
	switch shared {
	case sharedBut1:
		a = a[len(a)-1:]
	case sharedBut2:
		a = a[len(a)-2:]
	}
	copy(a, c.Bytes(len(a)))
}

func (m *origin) decodeOne(c *cursor, what uint8, r *conntable.Record) {
	r.Seq, r.PEName, r.PEData = nil, "", nil
	r.Remaining = max(0, r.Timeout-m.age)
	a := c.addr(what&what6 != 0)
	r.Client = netip.AddrPortFrom(a, c.Uint16())
	r.Version = conntable.Version{Clock: m.clock, Node: m.sender}
	if what&whatOld != 0 {
		r.Version.Clock = c.near(m.clock)
	}
	if what&whatNode != 0 {
		r.Version.Node = conntable.NodeID(c.Uint32())
	}
	if what&whatRemaining != 0 {
		// The remaining time cannot exceed the timeout.
		left := time.Duration(c.Uvarint(maxRemaining)) * time.Millisecond
		r.Remaining = max(0, min(left, r.Timeout)-m.age)
	}
	if what&whatExtras != 0 {
		decodeExtras(c, r)
	}
}

func decodeExtras(c *cursor, r *conntable.Record) {
	which := c.Uint8()
	if which&^uint8(extraKnown) != 0 {
		c.Fail()
		return
	}
	if which&extraSeq != 0 {
		r.Seq = &conntable.SeqPair{
			In:  conntable.Seq{Init: c.Uint32(), Delta: c.Uint32(), Prev: c.Uint32()},
			Out: conntable.Seq{Init: c.Uint32(), Delta: c.Uint32(), Prev: c.Uint32()},
		}
	}
	if which&extraPE != 0 {
		n := int(c.Uint8())
		if n == 0 || n > maxPEName {
			c.Fail()
			return
		}
		r.PEName = string(c.Bytes(n))
		r.PEData = slices.Clone(c.Prefixed())
	}
	if which&extraDest != 0 {
		r.Dest = netip.AddrPortFrom(c.addr(r.Client.Addr().Is4()), r.Dest.Port())
	}
}
