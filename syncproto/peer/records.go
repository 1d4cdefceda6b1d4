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
	// layoutHasFWMark means that the group has a fwmark.
	layoutHasFWMark
	// layoutDeleted means that the records are tombstones.
	layoutDeleted
	// layoutHasExtras means that each record has a byte of flags for rare fields, followed by
	// those fields (extraSeqNumbers, extraPersistence, extraDestAddr).
	layoutHasExtras
	// layoutHasNode means that each record names the node of its version.
	layoutHasNode
	// layoutHasRemaining means that each record has its remaining time.
	layoutHasRemaining
	// layoutHasClockOffset means that each record has its version as an offset from the message's
	// clock.
	layoutHasClockOffset
	layoutKnownBits = 1<<iota - 1
)

// The first byte of a group of records has these flags, for the fields that differ from the
// previous group.
const (
	// changedVirtualAddrMask and changedDestAddrMask select two bits each, with a value from
	// addrSame to addrDiffers. They give how much of the virtual and the real server's address
	// follows.
	changedVirtualAddrMask = 0x03
	changedVirtualPort     = 0x04
	changedDestAddrMask    = 0x18
	changedDestPort        = 0x20
	changedGroupAttrs      = 0x40
	// groupHasCount means that the group's number of records follows. Without it the group has
	// one record.
	groupHasCount        = 0x80
	changedDestAddrShift = 3
)

// These codes give how an address differs from that of the previous group, and so how many of
// its bytes are sent.
const (
	addrSame = iota
	addrLastByteDiffers
	addrLastTwoBytesDiffer
	addrDiffers
)

const (
	extraSeqNumbers = 1 << iota
	extraPersistence
	// extraDestAddr is the address of a real server whose family is not the client's.
	extraDestAddr
	// extraSource is the source of full NAT. Releases before 0.5.0 know neither.
	extraSource
	extraKnownBits = 1<<iota - 1
)

const (
	maxGroupRecords    = 255
	maxTimeoutSeconds  = math.MaxUint32 // seconds
	maxRemainingMillis = uint64(math.MaxInt64 / time.Millisecond)
	maxPEName          = 16
)

var errBadGroup = errors.New("malformed group of records")

// A recordGroup holds the fields that several records of a message have in common, and that
// are encoded once for all of them.
type recordGroup struct {
	virtual, dest  netip.AddrPort
	timeoutSeconds uint32
	fwmark         uint32
	flags          uint16
	protocol       uint8
	state          uint8
	layoutFlags    uint8
}

// hasMixedFamilies reports whether r's real server and client have different address
// families, as IPVS allows with tunnels (net/netfilter/ipvs/ip_vs_ctl.c).
func hasMixedFamilies(r *conntable.Record) bool { return r.Dest.Addr().Is4() != r.Client.Addr().Is4() }

// groupOf sets g to r's group, for a message from self with this clock. It reports
// false if r cannot be encoded, for example with a state over 255, or with client
// and virtual address of different families.
func groupOf(r *conntable.Record, clock uint64, self conntable.NodeID, g *recordGroup) bool {
	v6 := !r.Client.Addr().Is4()
	// A composite literal would be built on the stack, and then copied.
	g.virtual = r.Virtual
	g.dest = r.Dest
	g.protocol = r.Protocol
	g.state = uint8(r.State)
	g.fwmark = r.FWMark
	g.timeoutSeconds = uint32(min(r.Timeout/time.Second, maxTimeoutSeconds))
	g.flags = uint16(r.Flags & conntable.FlagPeerMask &^ conntable.FlagTemplate)
	g.layoutFlags = 0
	if r.Template {
		g.flags |= uint16(conntable.FlagTemplate)
	}
	if v6 {
		g.layoutFlags |= layoutIPv6
	}
	if r.FWMark != 0 {
		g.layoutFlags |= layoutHasFWMark
	}
	if r.Deleted {
		g.layoutFlags |= layoutDeleted
	}
	if r.Seq != nil || r.PEName != "" || r.Source.IsValid() {
		g.layoutFlags |= layoutHasExtras
	}
	if hasMixedFamilies(r) {
		g.layoutFlags |= layoutHasExtras
		g.dest = netip.AddrPortFrom(unspecifiedAddr(g.layoutFlags).Addr(), r.Dest.Port())
	}
	if r.Version.Node != self {
		g.layoutFlags |= layoutHasNode
	}
	if r.Version.Clock != clock {
		g.layoutFlags |= layoutHasClockOffset
	}
	// A fresh update has almost its full timeout left, so its remaining time need not be sent.
	if rest := r.Timeout - r.Remaining; rest < 0 || rest > 100*time.Millisecond {
		g.layoutFlags |= layoutHasRemaining
	}
	return r.Client.IsValid() && r.Virtual.IsValid() && r.Dest.IsValid() &&
		r.State <= math.MaxUint8 && r.Timeout >= 0 && r.Version.Clock <= conntable.MaxClock &&
		r.Virtual.Addr().Is4() == !v6 && (!r.Source.IsValid() || r.Source.Addr().Is4() == !v6) &&
		len(r.PEName) <= maxPEName && len(r.PEData) <= math.MaxUint8
}

// compare orders groups so that similar ones are adjacent.
func (g *recordGroup) compare(h *recordGroup) int {
	return cmp.Or(
		cmp.Compare(g.layoutFlags, h.layoutFlags), cmp.Compare(g.packProtocolStateFlags(), h.packProtocolStateFlags()),
		cmp.Compare(g.timeoutSeconds, h.timeoutSeconds), cmp.Compare(g.fwmark, h.fwmark),
		g.virtual.Compare(h.virtual), g.dest.Compare(h.dest),
	)
}

func (g *recordGroup) packProtocolStateFlags() uint32 {
	return uint32(g.protocol)<<24 | uint32(g.state)<<16 | uint32(g.flags)
}

// differsOnlyInAddrs reports whether g and h differ in nothing but addresses and ports.
func (g *recordGroup) differsOnlyInAddrs(h *recordGroup) bool {
	return g.layoutFlags == h.layoutFlags && g.packProtocolStateFlags() == h.packProtocolStateFlags() && g.timeoutSeconds == h.timeoutSeconds && g.fwmark == h.fwmark
}

// An encoder puts records into the body of one message.
type encoder struct {
	buf []byte
	// maxLen is the largest allowed len(buf).
	maxLen      int
	headerClock uint64
	// previousGroup is the last group that was encoded. A group's header has only what differs from
	// it.
	previousGroup recordGroup
}

// reset starts a new message body, which is appended to b.
func (e *encoder) reset(b []byte, limit int, clock uint64) {
	*e = encoder{buf: b, maxLen: limit, headerClock: clock}
}

// appendGroups appends the records with the indices in order, which all belong to g. It
// repeats the group's header after every maxGroupRecords, and returns how many records fitted.
func (e *encoder) appendGroups(recs []conntable.Record, order []int32, g *recordGroup) int {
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
func (e *encoder) appendGroup(recs []conntable.Record, order []int32, g *recordGroup) int {
	start := len(e.buf)
	count := e.appendGroupHeader(g, len(order) > 1)
	n := 0
	for _, i := range order {
		r, before := &recs[i], len(e.buf)
		e.buf = appendAddr(e.buf, r.Client.Addr(), g.layoutFlags&layoutIPv6 != 0)
		e.buf = binary.BigEndian.AppendUint16(e.buf, r.Client.Port())
		if g.layoutFlags&layoutHasClockOffset != 0 {
			e.buf = binary.AppendVarint(e.buf, int64(r.Version.Clock)-int64(e.headerClock))
		}
		e.appendOptionalFields(r, g.layoutFlags)
		if len(e.buf) > e.maxLen {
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
	e.previousGroup = *g
	return n
}

// appendGroupHeader appends a group's header: the fields that differ from the previous group. It
// returns the offset of the count, or 0 for a single record.
func (e *encoder) appendGroupHeader(g *recordGroup, many bool) (count int) {
	at := len(e.buf)
	e.buf = append(e.buf, 0)
	was := &e.previousGroup
	if many {
		e.buf[at] |= groupHasCount
		count = len(e.buf)
		e.buf = append(e.buf, 0)
	}
	before := [2]netip.AddrPort{was.virtual, was.dest}
	if !g.differsOnlyInAddrs(was) || !was.virtual.IsValid() {
		e.buf[at] |= changedGroupAttrs
		e.appendGroupAttrs(g)
		if (g.layoutFlags^was.layoutFlags)&layoutIPv6 != 0 || !was.virtual.IsValid() {
			before = [2]netip.AddrPort{unspecifiedAddr(g.layoutFlags), unspecifiedAddr(g.layoutFlags)}
		}
	}
	e.buf[at] |= e.appendAddrDelta(before[0].Addr(), g.virtual.Addr())
	if g.virtual.Port() != before[0].Port() {
		e.buf[at] |= changedVirtualPort
		e.buf = binary.BigEndian.AppendUint16(e.buf, g.virtual.Port())
	}
	e.buf[at] |= e.appendAddrDelta(before[1].Addr(), g.dest.Addr()) << changedDestAddrShift
	if g.dest.Port() != impliedDestPort(before[0].Port(), before[1].Port(), g.virtual.Port()) {
		e.buf[at] |= changedDestPort
		e.buf = binary.BigEndian.AppendUint16(e.buf, g.dest.Port())
	}
	return count
}

// unspecifiedAddr returns 0.0.0.0:0 or [::]:0. The first group of an address family encodes
// its addresses as differences to that.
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

func (e *encoder) appendGroupAttrs(g *recordGroup) {
	e.buf = append(e.buf, g.layoutFlags, g.protocol, g.state)
	e.buf = binary.BigEndian.AppendUint16(e.buf, g.flags)
	e.buf = binary.AppendUvarint(e.buf, uint64(g.timeoutSeconds))
	if g.layoutFlags&layoutHasFWMark != 0 {
		e.buf = binary.AppendUvarint(e.buf, uint64(g.fwmark))
	}
}

// appendAddrDelta appends the suffix in which a differs from before, and returns its code
// (addrSame to addrDiffers).
func (e *encoder) appendAddrDelta(before, a netip.Addr) byte {
	if a == before {
		return addrSame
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
		return addrLastByteDiffers
	case string(before[:n-2]) == string(a[:n-2]):
		e.buf = append(e.buf, a[n-2], a[n-1])
		return addrLastTwoBytesDiffer
	}
	e.buf = append(e.buf, a...)
	return addrDiffers
}

// appendOptionalFields appends those of a record's node, remaining time and extras that layout
// asks for.
func (e *encoder) appendOptionalFields(r *conntable.Record, layout uint8) {
	if layout&layoutHasNode != 0 {
		e.buf = binary.BigEndian.AppendUint32(e.buf, uint32(r.Version.Node))
	}
	if layout&layoutHasRemaining != 0 {
		e.buf = binary.AppendUvarint(e.buf, uint64(max(0, r.Remaining/time.Millisecond)))
	}
	if layout&layoutHasExtras != 0 {
		e.buf = appendExtras(e.buf, r)
	}
}

func appendExtras(b []byte, r *conntable.Record) []byte {
	var which byte
	if r.Seq != nil {
		which |= extraSeqNumbers
	}
	if r.PEName != "" {
		which |= extraPersistence
	}
	if hasMixedFamilies(r) {
		which |= extraDestAddr
	}
	if r.Source.IsValid() {
		which |= extraSource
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
	if which&extraDestAddr != 0 {
		b = appendAddr(b, r.Dest.Addr(), r.Dest.Addr().Is6())
	}
	if which&extraSource != 0 {
		b = appendAddr(b, r.Source.Addr(), r.Source.Addr().Is6())
		b = binary.BigEndian.AppendUint16(b, r.Source.Port())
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
