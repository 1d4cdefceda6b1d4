package peer

import (
	"math"
	"net/netip"
	"slices"
	"time"

	"saru/conntable"
	"saru/internal/base/bytereader"
)

// A recordContext holds the header fields that apply to all records of a message.
type recordContext struct {
	clock uint64
	// sender is the node of each version, unless a record names another.
	sender conntable.NodeID
	// messageAge is the time since the message was first sent.
	messageAge time.Duration
}

// A decoder reads records. It reuses one Record, to avoid allocations.
type decoder struct{ record conntable.Record }

// decodeRecords calls deliver for each record in b. deliver may retain only the record's
// Seq and PEData.
func (d *decoder) decodeRecords(b []byte, m *recordContext, deliver func(*conntable.Record)) error {
	c := newReader(b)
	r := &d.record
	*r = conntable.Record{}
	var layout uint8
	for first := true; c.Len() > 0; first = false {
		changes, count := c.Uint8(), 1
		if changes&groupHasCount != 0 {
			count = int(c.Uint8())
		}
		if count == 0 || first && changes&changedGroupAttrs == 0 {
			return errBadGroup
		}
		decodeGroupHeader(c, changes, &layout, r)
		for dest := r.Dest; count > 0; count-- {
			m.decodeRecord(c, layout, r)
			if c.Failed() {
				return errBadGroup
			}
			deliver(r)
			if layout&layoutHasExtras != 0 {
				// A record's extras can name a real server of another address family. Restore
				// the group's for the next record.
				r.Dest = dest
			}
		}
	}
	return nil
}

// decodeGroupHeader applies a group's header to r, which holds the previous group's
// fields.
func decodeGroupHeader(c *reader, changes uint8, layout *uint8, r *conntable.Record) {
	if changes&changedGroupAttrs != 0 {
		was := *layout
		*layout = decodeGroupAttrs(c, r)
		if !r.Virtual.IsValid() || (was^*layout)&layoutIPv6 != 0 {
			r.Virtual, r.Dest = unspecifiedAddr(*layout), unspecifiedAddr(*layout)
		}
	}
	vaddr, vport := c.readAddrSuffix(r.Virtual.Addr(), changes&changedVirtualAddrMask), r.Virtual.Port()
	if changes&changedVirtualPort != 0 {
		vport = c.Uint16()
	}
	daddr, dport := c.readAddrSuffix(r.Dest.Addr(), changes&changedDestAddrMask>>changedDestAddrShift), impliedDestPort(r.Virtual.Port(), r.Dest.Port(), vport)
	if changes&changedDestPort != 0 {
		dport = c.Uint16()
	}
	r.Virtual, r.Dest = netip.AddrPortFrom(vaddr, vport), netip.AddrPortFrom(daddr, dport)
}

func decodeGroupAttrs(c *reader, r *conntable.Record) (layout uint8) {
	layout = c.Uint8()
	if layout&^layoutKnownBits != 0 {
		c.Fail()
	}
	r.Deleted = layout&layoutDeleted != 0
	r.Protocol = c.Uint8()
	r.State = uint16(c.Uint8())
	setFlags(r, c.Uint16())
	r.Timeout = time.Duration(c.Uvarint(maxTimeoutSeconds)) * time.Second
	r.FWMark = 0
	if layout&layoutHasFWMark != 0 {
		r.FWMark = uint32(c.Uvarint(math.MaxUint32))
	}
	return layout
}

func setFlags(r *conntable.Record, flags uint16) {
	r.Flags = uint32(flags) & conntable.FlagPeerMask
	r.Template = r.Flags&conntable.FlagTemplate != 0
}

// readAddrSuffix reads an address of which only the last bytes are sent. The rest is taken
// from before, the previous group's address. shared, from addrSame to addrDiffers, gives how
// many bytes are sent.
func (r *reader) readAddrSuffix(before netip.Addr, shared uint8) netip.Addr {
	if shared == addrSame {
		return before
	}
	if before.Is4() {
		a := before.As4()
		r.overwriteSuffix(a[:], shared)
		return netip.AddrFrom4(a)
	}
	a := before.As16()
	r.overwriteSuffix(a[:], shared)
	return netip.AddrFrom16(a)
}

func (r *reader) overwriteSuffix(a []byte, shared uint8) {
	switch shared {
	case addrLastByteDiffers:
		a = a[len(a)-1:]
	case addrLastTwoBytesDiffer:
		a = a[len(a)-2:]
	}
	copy(a, r.Bytes(len(a)))
}

func (rc *recordContext) decodeRecord(c *reader, layout uint8, r *conntable.Record) {
	r.Source = netip.AddrPort{}
	r.Seq = nil
	r.PEName = ""
	r.PEData = nil
	r.Remaining = max(0, r.Timeout-rc.messageAge)
	a := c.readAddr(layout&layoutIPv6 != 0)
	r.Client = netip.AddrPortFrom(a, c.Uint16())
	r.Version = conntable.Version{Clock: rc.clock, Node: rc.sender}
	if layout&layoutHasClockOffset != 0 {
		r.Version.Clock = c.readClockOffset(rc.clock)
	}
	if layout&layoutHasNode != 0 {
		r.Version.Node = conntable.NodeID(c.Uint32())
	}
	if layout&layoutHasRemaining != 0 {
		// The remaining time cannot exceed the timeout.
		left := time.Duration(c.Uvarint(maxRemainingMillis)) * time.Millisecond
		r.Remaining = max(0, min(left, r.Timeout)-rc.messageAge)
	}
	if layout&layoutHasExtras != 0 {
		decodeExtras(c, r)
	}
}

func decodeExtras(c *reader, r *conntable.Record) {
	which := c.Uint8()
	if which&^uint8(extraKnownBits) != 0 {
		c.Fail()
		return
	}
	if which&extraSeqNumbers != 0 {
		r.Seq = &conntable.SeqPair{
			In:  conntable.Seq{Init: c.Uint32(), Delta: c.Uint32(), Prev: c.Uint32()},
			Out: conntable.Seq{Init: c.Uint32(), Delta: c.Uint32(), Prev: c.Uint32()},
		}
	}
	if which&extraPersistence != 0 {
		n := int(c.Uint8())
		if n == 0 || n > maxPEName {
			c.Fail()
			return
		}
		r.PEName = string(c.Bytes(n))
		r.PEData = slices.Clone(c.LengthPrefixedBytes())
	}
	if which&extraDestAddr != 0 {
		r.Dest = netip.AddrPortFrom(c.readAddr(r.Client.Addr().Is4()), r.Dest.Port())
	}
	if which&extraSource != 0 {
		a := c.readAddr(r.Client.Addr().Is6())
		r.Source = netip.AddrPortFrom(a, c.Uint16())
	}
}

// A reader adds the field types of this protocol to a bytereader.Reader.
type reader struct{ bytereader.Reader }

func newReader(message []byte) *reader { return &reader{bytereader.New(message)} }

// readClockOffset reads a record's version, which is sent as its difference to the message's
// clock in the shortest form of a signed varint. It returns the version, and fails if that is
// negative or above conntable.MaxClock.
func (r *reader) readClockOffset(clock uint64) uint64 {
	u := r.Uvarint(math.MaxUint64)
	v := int64(clock) + (int64(u>>1) ^ -int64(u&1))
	if v < 0 || v > conntable.MaxClock {
		r.Fail()
		return 0
	}
	return uint64(v)
}

func (r *reader) readAddr(v6 bool) netip.Addr {
	if v6 {
		if p := r.Bytes(16); p != nil {
			return netip.AddrFrom16([16]byte(p))
		}
		return netip.Addr{}
	}
	if p := r.Bytes(4); p != nil {
		return netip.AddrFrom4([4]byte(p))
	}
	return netip.Addr{}
}
