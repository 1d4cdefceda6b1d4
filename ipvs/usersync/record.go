package usersync

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"saru/conntable"
	"saru/internal/nl"
)

// A Kind classifies an event.
type Kind uint8

// Kinds of events. A dump's records have KindNone.
const (
	KindNone    Kind = iota
	KindNew          // a packet made it
	KindState        // its state changed
	KindUpdate       // it was refreshed, or its expiry postponed
	KindAdopted      // the first packet of an entry that Create made or changed
	KindExpired      // it is gone from the table
)

func (k Kind) String() string {
	names := [...]string{"none", "new", "state", "update", "adopted", "expired"}
	if int(k) < len(names) {
		return names[k]
	}
	return fmt.Sprintf("kind %d", uint8(k))
}

// A Record is one entry of the kernel's table as it was at a moment. Its
// Timeout is cut to whole seconds, as the kernel's sync protocol does, but is
// never 0.
type Record struct {
	conntable.Connection
	Kind      Kind
	Stamp     uint64        // ns of CLOCK_MONOTONIC
	Cookie    uint64        // distinguishes entries with the same key
	Packets   uint32        // of the client, counted by the kernel
	Remaining time.Duration // until it expires if nothing comes, ms
	Bound     bool          // to an entry of a real server
	Commanded bool          // expired by Delete
}

// A Batch is the head of an event message.
type Batch struct {
	CPU     uint32
	Seq     uint64 // of the CPU's messages, without gap
	Dropped uint64 // events lost on this CPU so far
}

// ErrMalformed is wrapped by the errors for invalid messages.
var ErrMalformed = errors.New("malformed message")

func malformed(what string, n int) error {
	return fmt.Errorf("usersync: %s of %d bytes: %w", what, n, ErrMalformed)
}

var native = binary.NativeEndian

// genlHeader is the size of struct genlmsghdr.
const genlHeader = 4

// A decoder decodes messages without allocating. It is not safe for
// concurrent use.
type decoder struct {
	rec Record
	seq conntable.SeqPair
}

// events calls fn with each record of an event message. The record is valid only
// during the call. If the message's head was read, it is returned even with an error.
func (d *decoder) events(b []byte, fn func(*Record)) (Batch, error) {
	var batch Batch
	seen := 0
	for len(b) > 0 {
		kind, v, rest, ok := nl.CutAttr(b)
		if !ok {
			return batch, malformed("attribute list", len(b))
		}
		b = rest
		switch kind {
		case attrCPU:
			if len(v) != 4 {
				return batch, malformed("CPU", len(v))
			}
			batch.CPU = native.Uint32(v)
			seen |= 1
		case attrSeq, attrDropped:
			if len(v) != 8 {
				return batch, malformed("counter", len(v))
			}
			if kind == attrSeq {
				batch.Seq = native.Uint64(v)
				seen |= 2
			} else {
				batch.Dropped = native.Uint64(v)
				seen |= 4
			}
		case attrConn:
			if err := d.record(v); err != nil {
				return batch, err
			}
			if d.rec.Kind == KindNone {
				return batch, malformed("event without a kind", len(v))
			}
			fn(&d.rec)
		}
	}
	if seen != 7 {
		return batch, malformed("event message without its head", seen)
	}
	return batch, nil
}

// conn decodes a message that describes one entry.
func (d *decoder) conn(b []byte) (*Record, error) {
	for len(b) > 0 {
		kind, v, rest, ok := nl.CutAttr(b)
		if !ok {
			return nil, malformed("attribute list", len(b))
		}
		b = rest
		if kind == attrConn {
			if err := d.record(v); err != nil {
				return nil, err
			}
			return &d.rec, nil
		}
	}
	return nil, malformed("message without an entry", 0)
}

// The parts of a record, collected until all of it was seen.
type parts struct {
	caddr, vaddr, daddr netip.Addr
	cport, vport, dport uint16
	seen                uint32
}

const mustHave = 1<<connProtocol | 1<<connCAddr | 1<<connCPort | 1<<connVAddr | 1<<connVPort |
	1<<connFlags | 1<<connDAddr | 1<<connDPort | 1<<connState | 1<<connTimeout |
	1<<connPkts | 1<<connStamp | 1<<connCookie

// record decodes one CONN into d.rec.
func (d *decoder) record(b []byte) error {
	d.rec = Record{}
	var p parts
	for len(b) > 0 {
		kind, v, rest, ok := nl.CutAttr(b)
		if !ok {
			return malformed("attribute list", len(b))
		}
		b = rest
		if want := connSize(kind); want >= 0 && len(v) != want {
			return malformed(fmt.Sprintf("attribute %d", kind), len(v))
		}
		if kind <= connExpectPkts {
			p.seen |= 1 << kind
		}
		if err := d.attr(&p, kind, v); err != nil {
			return err
		}
	}
	return d.finish(&p)
}

// connSize is how long an attribute must be, or -1.
func connSize(kind uint16) int {
	switch kind {
	case connProtocol, connKind:
		return 1
	case connCPort, connVPort, connDPort, connState:
		return 2
	case connFlags, connFWMark, connTimeout, connRemaining, connPkts:
		return 4
	case connStamp, connCookie:
		return 8
	case connSeq:
		return seqSize
	case connBound, connCommanded:
		return 0
	}
	return -1
}

func (d *decoder) attr(p *parts, kind uint16, v []byte) (err error) {
	r := &d.rec
	switch kind {
	case connProtocol:
		r.Protocol = v[0]
	case connCAddr:
		p.caddr, err = address(v)
	case connVAddr:
		p.vaddr, err = address(v)
	case connDAddr:
		p.daddr, err = address(v)
	case connCPort:
		p.cport = binary.BigEndian.Uint16(v)
	case connVPort:
		p.vport = binary.BigEndian.Uint16(v)
	case connDPort:
		p.dport = binary.BigEndian.Uint16(v)
	case connFlags:
		r.Flags = native.Uint32(v)
	case connState:
		r.State = native.Uint16(v)
	case connFWMark:
		r.FWMark = native.Uint32(v)
	case connTimeout:
		r.Timeout = max(milliseconds(v).Truncate(time.Second), time.Second)
	case connRemaining:
		r.Remaining = milliseconds(v)
	case connPkts:
		r.Packets = native.Uint32(v)
	case connSeq:
		word := func(i int) uint32 { return native.Uint32(v[4*i:]) }
		d.seq = conntable.SeqPair{
			In:  conntable.Seq{Init: word(0), Delta: word(1), Prev: word(2)},
			Out: conntable.Seq{Init: word(3), Delta: word(4), Prev: word(5)},
		}
		r.Seq = &d.seq
	case connPEName:
		if n := len(v); n < 2 || n > maxPEName+1 || v[n-1] != 0 {
			return malformed("engine's name", n)
		}
		r.PEName = string(v[:len(v)-1])
	case connPEData:
		if len(v) == 0 || len(v) > maxPEData {
			return malformed("engine's data", len(v))
		}
		r.PEData = v
	case connBound:
		r.Bound = true
	case connCommanded:
		r.Commanded = true
	case connKind:
		r.Kind = Kind(v[0])
	case connStamp:
		r.Stamp = native.Uint64(v)
	case connCookie:
		r.Cookie = native.Uint64(v)
	}
	return err
}

func address(v []byte) (netip.Addr, error) {
	a, ok := netip.AddrFromSlice(v)
	if !ok {
		return a, malformed("address", len(v))
	}
	return a, nil
}

func milliseconds(v []byte) time.Duration {
	return time.Duration(native.Uint32(v)) * time.Millisecond
}

func (d *decoder) finish(p *parts) error {
	if p.seen&mustHave != mustHave {
		return fmt.Errorf("usersync: entry lacks attributes %#x: %w", mustHave&^p.seen, ErrMalformed)
	}
	if p.caddr.BitLen() != p.vaddr.BitLen() {
		return malformed("client's address", p.caddr.BitLen()/8)
	}
	r := &d.rec
	if (r.PEData == nil) != (r.PEName == "") {
		return malformed("engine's name without its data", len(r.PEName))
	}
	r.Template = r.Flags&conntable.FlagTemplate != 0
	r.Client = netip.AddrPortFrom(p.caddr, p.cport)
	r.Virtual = netip.AddrPortFrom(p.vaddr, p.vport)
	r.Dest = netip.AddrPortFrom(p.daddr, p.dport)
	return nil
}

// nested appends a nest that fn fills.
func nested(b []byte, kind uint16, fn func([]byte) []byte) []byte {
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

// appendState appends a Change's other attributes.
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
