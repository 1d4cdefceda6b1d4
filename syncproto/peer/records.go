package peer

import (
	"cmp"
	"encoding/binary"
	"errors"
	"math"
	"net/netip"
	"time"

	"saru/conntable"
)

// Flags that describe how a group's records are encoded.
const (
	// layoutIPv6 means that the addresses are IPv6.
	layoutIPv6 = 1 << iota
	// layoutFWMark means that the group has a fwmark.
	layoutFWMark
	// layoutDeleted means that the records are tombstones.
	layoutDeleted
	// layoutExtras means that each record has extras (extraSeq, extraPE, extraDest).
	layoutExtras
	// layoutNode means that each record names the node of its version.
	layoutNode
	// layoutRemaining means that each record has its remaining time.
	layoutRemaining
	// layoutClockOffset means that each record has its version as an offset from the message's
	// clock.
	layoutClockOffset
	layoutKnownBits = 1<<iota - 1
)

// Flags for the fields that differ from the previous group.
const (
	// changeVirtual and changeDest are two bits each, with a value from sharedAll to
	// sharedNone. They give how much of the virtual and the real server's address follows.
	changeVirtual     = 0x03
	changeVirtualPort = 0x04
	changeDest        = 0x18
	changeDestPort    = 0x20
	changeKind        = 0x40
	// changeMany means that a count follows. Without it the group has one record.
	changeMany = 0x80
	destShift  = 3
)

// These codes give how much an address shares with that of the previous group.
const (
	sharedAll = iota
	// sharedBut1 means that only the last byte differs.
	sharedBut1
	// sharedBut2 means that only the last two bytes differ.
	sharedBut2
	sharedNone
)

const (
	extraSeq = 1 << iota
	extraPE
	// extraDest is the address of a real server whose family is not the client's.
	extraDest
	extraKnownBits = 1<<iota - 1
)

const (
	maxGroupRecords = 255
	maxTimeout      = math.MaxUint32 // seconds
	maxRemaining    = uint64(math.MaxInt64 / time.Millisecond)
	maxPEName       = 16
)

var errBadGroup = errors.New("malformed group of records")

// A group holds the fields that its records share.
type group struct {
	virtual, dest netip.AddrPort
	timeout       uint32
	fwmark        uint32
	flags         uint16
	protocol      uint8
	state         uint8
	layout        uint8
}

// hasMixedFamilies reports whether r's real server and client have different address
// families, as IPVS allows with tunnels (net/netfilter/ipvs/ip_vs_ctl.c).
func hasMixedFamilies(r *conntable.Record) bool { return r.Dest.Addr().Is4() != r.Client.Addr().Is4() }

// groupOf sets g to r's group, for a message from self with this clock. It reports
// false if r cannot be encoded, for example with a state over 255, or with client
// and virtual address of different families.
func groupOf(r *conntable.Record, clock uint64, self conntable.NodeID, g *group) bool {
	v6 := !r.Client.Addr().Is4()
	*g = group{
		virtual: r.Virtual, dest: r.Dest, protocol: r.Protocol, state: uint8(r.State), fwmark: r.FWMark,
		timeout: uint32(min(r.Timeout/time.Second, maxTimeout)),
		flags:   uint16(r.Flags & conntable.FlagBackupMask &^ conntable.FlagTemplate),
	}
	if r.Template {
		g.flags |= uint16(conntable.FlagTemplate)
	}
	if v6 {
		g.layout |= layoutIPv6
	}
	if r.FWMark != 0 {
		g.layout |= layoutFWMark
	}
	if r.Deleted {
		g.layout |= layoutDeleted
	}
	if r.Seq != nil || r.PEName != "" {
		g.layout |= layoutExtras
	}
	if hasMixedFamilies(r) {
		g.layout |= layoutExtras
		g.dest = netip.AddrPortFrom(unspecifiedAddr(g.layout).Addr(), r.Dest.Port())
	}
	if r.Version.Node != self {
		g.layout |= layoutNode
	}
	if r.Version.Clock != clock {
		g.layout |= layoutClockOffset
	}
	// A fresh update has its full timeout left, and omits the remaining time.
	if rest := r.Timeout - r.Remaining; rest < 0 || rest > 100*time.Millisecond {
		g.layout |= layoutRemaining
	}
	return r.Client.IsValid() && r.Virtual.IsValid() && r.Dest.IsValid() &&
		r.State <= math.MaxUint8 && r.Timeout >= 0 && r.Version.Clock <= conntable.MaxClock &&
		r.Virtual.Addr().Is4() == !v6 &&
		len(r.PEName) <= maxPEName && len(r.PEData) <= math.MaxUint8
}

// compare orders groups so that similar ones are adjacent.
func (g *group) compare(h *group) int {
	return cmp.Or(
		cmp.Compare(g.layout, h.layout), cmp.Compare(g.kind(), h.kind()),
		cmp.Compare(g.timeout, h.timeout), cmp.Compare(g.fwmark, h.fwmark),
		g.virtual.Compare(h.virtual), g.dest.Compare(h.dest),
	)
}

func (g *group) kind() uint32 {
	return uint32(g.protocol)<<24 | uint32(g.state)<<16 | uint32(g.flags)
}

// hasSameKind reports whether g and h differ in nothing but addresses and ports.
func (g *group) hasSameKind(h *group) bool {
	return g.layout == h.layout && g.kind() == h.kind() && g.timeout == h.timeout && g.fwmark == h.fwmark
}

// An encoder puts records into the body of one message.
type encoder struct {
	buf []byte
	// limit is the largest allowed len(buf).
	limit int
	clock uint64
	self  conntable.NodeID
	// previous is the last group that was encoded. A group's header has only what differs from
	// it.
	previous group
}

// reset starts a body behind b's present contents.
func (e *encoder) reset(b []byte, limit int, clock uint64, self conntable.NodeID) {
	*e = encoder{buf: b, limit: limit, clock: clock, self: self}
}

// appendGroups appends the records with the indices order, which all belong to g. It
// returns how many fitted.
func (e *encoder) appendGroups(recs []conntable.Record, order []int32, g *group) int {
	done := 0
	for done < len(order) {
		want := min(len(order)-done, maxGroupRecords)
		n := e.appendGroup(recs, order[done:done+want], g)
		done += n
		if n < want {
			break
		}
	}
	return done
}

// appendGroup appends one group of up to maxGroupRecords records, and returns how many
// fitted.
func (e *encoder) appendGroup(recs []conntable.Record, order []int32, g *group) int {
	start := len(e.buf)
	count := e.appendGroupHeader(g, len(order) > 1)
	n := 0
	for _, i := range order {
		r, before := &recs[i], len(e.buf)
		e.buf = appendAddr(e.buf, r.Client.Addr(), g.layout&layoutIPv6 != 0)
		e.buf = binary.BigEndian.AppendUint16(e.buf, r.Client.Port())
		if g.layout&layoutClockOffset != 0 {
			e.buf = binary.AppendVarint(e.buf, int64(r.Version.Clock)-int64(e.clock))
		}
		e.appendOptionalFields(r, g.layout)
		if len(e.buf) > e.limit {
			e.buf = e.buf[:before]
			break
		}
		n++
	}
	if n == 0 {
		e.buf = e.buf[:start]
		return 0
	}
	if count > 0 {
		e.buf[count] = byte(n)
	}
	e.previous = *g
	return n
}

// appendGroupHeader appends a group's header: the fields that differ from the previous group. It
// returns the offset of the count, or 0 for a single record.
func (e *encoder) appendGroupHeader(g *group, many bool) (count int) {
	at := len(e.buf)
	e.buf = append(e.buf, 0)
	was := &e.previous
	if many {
		e.buf[at] |= changeMany
		count = len(e.buf)
		e.buf = append(e.buf, 0)
	}
	before := [2]netip.AddrPort{was.virtual, was.dest}
	if !g.hasSameKind(was) || !was.virtual.IsValid() {
		e.buf[at] |= changeKind
		e.appendKind(g)
		if (g.layout^was.layout)&layoutIPv6 != 0 || !was.virtual.IsValid() {
			before = [2]netip.AddrPort{unspecifiedAddr(g.layout), unspecifiedAddr(g.layout)}
		}
	}
	e.buf[at] |= e.appendAddrDelta(before[0].Addr(), g.virtual.Addr())
	if g.virtual.Port() != before[0].Port() {
		e.buf[at] |= changeVirtualPort
		e.buf = binary.BigEndian.AppendUint16(e.buf, g.virtual.Port())
	}
	e.buf[at] |= e.appendAddrDelta(before[1].Addr(), g.dest.Addr()) << destShift
	if g.dest.Port() != impliedDestPort(before[0].Port(), before[1].Port(), g.virtual.Port()) {
		e.buf[at] |= changeDestPort
		e.buf = binary.BigEndian.AppendUint16(e.buf, g.dest.Port())
	}
	return count
}

// unspecifiedAddr returns the previous address to assume for a family's first group.
func unspecifiedAddr(layout uint8) netip.AddrPort {
	if layout&layoutIPv6 != 0 {
		return netip.AddrPortFrom(netip.IPv6Unspecified(), 0)
	}
	return netip.AddrPortFrom(netip.IPv4Unspecified(), 0)
}

// impliedDestPort returns the real server's port for a group that omits it. If the
// previous group's two ports were equal, it is the new virtual port. Otherwise it
// is unchanged.
func impliedDestPort(virtualBefore, destBefore, virtual uint16) uint16 {
	if virtualBefore == destBefore {
		return virtual
	}
	return destBefore
}

func (e *encoder) appendKind(g *group) {
	e.buf = append(e.buf, g.layout, g.protocol, g.state)
	e.buf = binary.BigEndian.AppendUint16(e.buf, g.flags)
	e.buf = binary.AppendUvarint(e.buf, uint64(g.timeout))
	if g.layout&layoutFWMark != 0 {
		e.buf = binary.AppendUvarint(e.buf, uint64(g.fwmark))
	}
}

// appendAddrDelta appends the suffix in which a differs from before, and returns its code
// (sharedAll to sharedNone).
func (e *encoder) appendAddrDelta(before, a netip.Addr) byte {
	if a == before {
		return sharedAll
	}
	if a.Is4() {
		x, y := before.As4(), a.As4()
		return e.appendSuffix(x[:], y[:])
	}
	x, y := before.As16(), a.As16()
	return e.appendSuffix(x[:], y[:])
}

func (e *encoder) appendSuffix(before, a []byte) byte {
	n := len(a)
	switch {
	case string(before[:n-1]) == string(a[:n-1]):
		e.buf = append(e.buf, a[n-1])
		return sharedBut1
	case string(before[:n-2]) == string(a[:n-2]):
		e.buf = append(e.buf, a[n-2], a[n-1])
		return sharedBut2
	}
	e.buf = append(e.buf, a...)
	return sharedNone
}

// appendOptionalFields appends the optional fields that follow the version's clock.
func (e *encoder) appendOptionalFields(r *conntable.Record, layout uint8) {
	if layout&layoutNode != 0 {
		e.buf = binary.BigEndian.AppendUint32(e.buf, uint32(r.Version.Node))
	}
	if layout&layoutRemaining != 0 {
		e.buf = binary.AppendUvarint(e.buf, uint64(max(0, r.Remaining/time.Millisecond)))
	}
	if layout&layoutExtras != 0 {
		e.buf = appendExtras(e.buf, r)
	}
}

func appendExtras(b []byte, r *conntable.Record) []byte {
	var which byte
	if r.Seq != nil {
		which |= extraSeq
	}
	if r.PEName != "" {
		which |= extraPE
	}
	if hasMixedFamilies(r) {
		which |= extraDest
	}
	b = append(b, which)
	if r.Seq != nil {
		for _, s := range [2]conntable.Seq{r.Seq.In, r.Seq.Out} {
			b = binary.BigEndian.AppendUint32(b, s.Init)
			b = binary.BigEndian.AppendUint32(b, s.Delta)
			b = binary.BigEndian.AppendUint32(b, s.Prev)
		}
	}
	if r.PEName != "" {
		b = append(append(b, byte(len(r.PEName))), r.PEName...)
		b = append(append(b, byte(len(r.PEData))), r.PEData...)
	}
	if which&extraDest != 0 {
		b = appendAddr(b, r.Dest.Addr(), r.Dest.Addr().Is6())
	}
	return b
}

func appendAddr(b []byte, a netip.Addr, v6 bool) []byte {
	if v6 {
		p := a.As16()
		return append(b, p[:]...)
	}
	p := a.As4()
	return append(b, p[:]...)
}
