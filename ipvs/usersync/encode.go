package usersync

import (
	"fmt"
	"net/netip"
	"time"

	"saru/conntable"
	"saru/internal/nl"
)

// appendNested appends a nested attribute whose content fn appends.
func appendNested(b []byte, kind uint16, fn func([]byte) []byte) []byte {
	b, start := nl.BeginNested(b, kind)
	return nl.EndAttr(fn(b), start)
}

// appendKey appends the attributes that identify c.
func appendKey(b []byte, c *conntable.Connection) []byte {
	b = nl.AppendAttr(b, connProtocol, c.Protocol)
	b = nl.AppendAttr(b, connCAddr, c.Client.Addr().AsSlice()...)
	b = nl.AppendPort(b, connCPort, c.Client.Port())
	b = nl.AppendAttr(b, connVAddr, c.Virtual.Addr().AsSlice()...)
	b = nl.AppendPort(b, connVPort, c.Virtual.Port())
	flags := c.Flags &^ conntable.FlagTemplate
	if c.Template {
		flags |= conntable.FlagTemplate
	}
	b = nl.AppendUint32(b, connFlags, flags)
	if len(c.PEData) > 0 {
		b = nl.AppendString(b, connPEName, c.PEName)
		b = nl.AppendAttr(b, connPEData, c.PEData...)
	}
	return b
}

func appendDest(b []byte, dest netip.AddrPort) []byte {
	b = nl.AppendAttr(b, connDAddr, dest.Addr().AsSlice()...)
	return nl.AppendPort(b, connDPort, dest.Port())
}

// appendState appends the attributes of a Change other than its key, real server and Expect.
func appendState(b []byte, ch *Change) []byte {
	b = nl.AppendUint16(b, connState, ch.State)
	b = nl.AppendUint32(b, connTimeout, inMilliseconds(ch.Timeout))
	if ch.FWMark != 0 {
		b = nl.AppendUint32(b, connFWMark, ch.FWMark)
	}
	if ch.Remaining > 0 {
		b = nl.AppendUint32(b, connRemaining, inMilliseconds(ch.Remaining))
	}
	if ch.Packets != nil {
		b = nl.AppendUint32(b, connPkts, *ch.Packets)
	}
	if s := ch.Seq; s != nil {
		b = nl.AppendUint32(b, connSeq, s.In.Init, s.In.Delta, s.In.Prev, s.Out.Init, s.Out.Delta, s.Out.Prev)
	}
	return b
}

// inMilliseconds converts a duration, and caps it at 32 bits: 49 days.
func inMilliseconds(d time.Duration) uint32 {
	return uint32(min(max(d.Milliseconds(), 0), 1<<32-1))
}

func appendExpect(b []byte, ch *Change) []byte {
	if ch.Expect == nil {
		return b
	}
	return nl.AppendUint32(b, connExpectPkts, *ch.Expect)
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
