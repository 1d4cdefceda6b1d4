package usersync

import (
	"fmt"
	"net/netip"
	"time"

	"saru/conntable"
	"saru/internal/kernel/nl"
)

// appendNested appends a nested attribute whose content fn appends.
func appendNested(b []byte, kind uint16, fn func([]byte) []byte) []byte {
	b, start := nl.BeginNested(b, kind)
	return nl.EndAttr(fn(b), start)
}

// appendKey appends the attributes that identify c.
func appendKey(b []byte, c *conntable.Connection) []byte {
	b = nl.AppendAttr(b, connAttrProtocol, c.Protocol)
	b = nl.AppendAttr(b, connAttrClientAddr, c.Client.Addr().AsSlice()...)
	b = nl.AppendPort(b, connAttrClientPort, c.Client.Port())
	b = nl.AppendAttr(b, connAttrVirtualAddr, c.Virtual.Addr().AsSlice()...)
	b = nl.AppendPort(b, connAttrVirtualPort, c.Virtual.Port())
	flags := c.Flags &^ conntable.FlagTemplate
	if c.Template {
		flags |= conntable.FlagTemplate
	}
	b = nl.AppendUint32(b, connAttrFlags, flags)
	if len(c.PEData) > 0 {
		b = nl.AppendString(b, connAttrPEName, c.PEName)
		b = nl.AppendAttr(b, connAttrPEData, c.PEData...)
	}
	return b
}

func appendDest(b []byte, dest netip.AddrPort) []byte {
	b = nl.AppendAttr(b, connAttrDestAddr, dest.Addr().AsSlice()...)
	return nl.AppendPort(b, connAttrDestPort, dest.Port())
}

// appendState appends the attributes of a Change other than its key, real server and Expect.
func appendState(b []byte, ch *Change) []byte {
	b = nl.AppendUint16(b, connAttrState, ch.State)
	b = nl.AppendUint32(b, connAttrTimeout, inMilliseconds(ch.Timeout))
	if ch.FWMark != 0 {
		b = nl.AppendUint32(b, connAttrFWMark, ch.FWMark)
	}
	if ch.Remaining > 0 {
		b = nl.AppendUint32(b, connAttrRemaining, inMilliseconds(ch.Remaining))
	}
	if ch.Packets != nil {
		b = nl.AppendUint32(b, connAttrPackets, *ch.Packets)
	}
	if s := ch.Seq; s != nil {
		b = nl.AppendUint32(b, connAttrSeq, s.In.Init, s.In.Delta, s.In.Prev, s.Out.Init, s.Out.Delta, s.Out.Prev)
	}
	return b
}

// inMilliseconds converts a duration, and caps it at 32 bits: 49 days.
func inMilliseconds(d time.Duration) uint32 {
	return uint32(min(max(d.Milliseconds(), 0), 1<<32-1))
}

func appendExpectedPackets(b []byte, ch *Change) []byte {
	if ch.Expect == nil {
		return b
	}
	return nl.AppendUint32(b, connAttrExpectedPackets, *ch.Expect)
}

// checkEncodable refuses changes that cannot be encoded.
func checkEncodable(c *conntable.Connection) error {
	switch {
	case !c.Client.Addr().IsValid() || !c.Virtual.Addr().IsValid():
		return fmt.Errorf("connection %v to %v: no address", c.Client, c.Virtual)
	case len(c.PEName) > maxPEName || len(c.PEData) > maxPEData:
		return fmt.Errorf("connection %v to %v: persistence data too long", c.Client, c.Virtual)
	}
	return nil
}
