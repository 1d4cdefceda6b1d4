package usersync

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"saru/conntable"
	"saru/internal/kernel/nl"
)

// A Kind classifies an event.
type Kind uint8

// Kinds of events. A dump's records have KindNone.
const (
	KindNone Kind = iota
	// KindNew reports that a packet created the entry.
	KindNew
	// KindState reports that the entry's state changed.
	KindState
	// KindUpdate reports that the entry was refreshed, or that its expiry was postponed.
	KindUpdate
	// KindAdopted reports the first packet on an entry that Client.Create made or changed:
	// this director now carries a connection that it had only mirrored.
	KindAdopted
	// KindExpired reports that the entry is gone from the table.
	KindExpired
)

func (k Kind) String() string {
	names := [...]string{"none", "new", "state", "update", "adopted", "expired"}
	if int(k) < len(names) {
		return names[k]
	}
	return fmt.Sprintf("kind %d", uint8(k))
}

// A Record is one entry of the kernel's table at one moment. Its Timeout is truncated to whole
// seconds, as in the kernel's sync protocol, but is never 0.
type Record struct {
	conntable.Connection
	Kind Kind
	// Stamp is the time of the record, in nanoseconds of CLOCK_MONOTONIC.
	Stamp uint64
	// Cookie distinguishes successive entries with the same key.
	Cookie uint64
	// Packets is the kernel's count of the client's packets.
	Packets uint32
	// Remaining is the time until the entry expires if no packet comes, in whole milliseconds.
	Remaining time.Duration
	// Bound is set if the entry is bound to a configured real server.
	Bound bool
	// Commanded is set if the entry ended because of Client.Delete, and not by its timeout.
	Commanded bool
	// Brief is set if a TCP connection has begun and ended within the window, and any later
	// packet will be reported (observer.Listener.SetWindow). The module never sets it.
	Brief bool
}

// A Batch is the header of an event message.
type Batch struct {
	CPU uint32
	// Seq numbers the CPU's messages, without gaps.
	Seq uint64
	// Dropped counts the events lost on this CPU so far.
	Dropped uint64
}

// ErrMalformed is wrapped by the errors for invalid messages.
var ErrMalformed = errors.New("malformed message")

func malformedError(what string, n int) error {
	return fmt.Errorf("usersync: %s of %d bytes: %w", what, n, ErrMalformed)
}

var nativeEndian = binary.NativeEndian

// genlHeaderLen is the size of struct genlmsghdr.
const genlHeaderLen = 4

// A decoder decodes messages without allocating. It is not safe for
// concurrent use.
type decoder struct {
	rec Record
	seq conntable.SeqPair
}

// decodeEvents calls fn with each record of an event message. The record is valid only during
// the call. If the message's header was read, it is returned even with an error.
func (d *decoder) decodeEvents(b []byte, fn func(*Record)) (Batch, error) {
	var batch Batch
	seen := 0
	for len(b) > 0 {
		kind, v, rest, ok := nl.CutAttr(b)
		if !ok {
			return batch, malformedError("attribute list", len(b))
		}
		b = rest
		switch kind {
		case attrCPU:
			if len(v) != 4 {
				return batch, malformedError("CPU", len(v))
			}
			batch.CPU = nativeEndian.Uint32(v)
			seen |= 1
		case attrSeq, attrDropped:
			if len(v) != 8 {
				return batch, malformedError("counter", len(v))
			}
			if kind == attrSeq {
				batch.Seq = nativeEndian.Uint64(v)
				seen |= 2
			} else {
				batch.Dropped = nativeEndian.Uint64(v)
				seen |= 4
			}
		case attrConn:
			if err := d.decodeRecord(v); err != nil {
				return batch, err
			}
			if d.rec.Kind == KindNone {
				return batch, malformedError("event without a kind", len(v))
			}
			fn(&d.rec)
		}
	}
	if seen != 7 {
		return batch, malformedError("event message without its head", seen)
	}
	return batch, nil
}

// decodeEntryMessage decodes a message that describes one entry.
func (d *decoder) decodeEntryMessage(b []byte) (*Record, error) {
	for len(b) > 0 {
		kind, v, rest, ok := nl.CutAttr(b)
		if !ok {
			return nil, malformedError("attribute list", len(b))
		}
		b = rest
		if kind == attrConn {
			if err := d.decodeRecord(v); err != nil {
				return nil, err
			}
			return &d.rec, nil
		}
	}
	return nil, malformedError("message without an entry", 0)
}

// A partialRecord collects the addresses and ports of a record until all its attributes are
// read.
type partialRecord struct {
	caddr, vaddr, daddr netip.Addr
	cport, vport, dport uint16
	seenAttrs           uint32
}

const requiredAttrs = 1<<connAttrProtocol | 1<<connAttrClientAddr | 1<<connAttrClientPort | 1<<connAttrVirtualAddr | 1<<connAttrVirtualPort |
	1<<connAttrFlags | 1<<connAttrDestAddr | 1<<connAttrDestPort | 1<<connAttrState | 1<<connAttrTimeout |
	1<<connAttrPackets | 1<<connAttrTimestamp | 1<<connAttrCookie

// decodeRecord decodes one CONN into d.rec.
func (d *decoder) decodeRecord(b []byte) error {
	d.rec = Record{}
	var p partialRecord
	for len(b) > 0 {
		kind, v, rest, ok := nl.CutAttr(b)
		if !ok {
			return malformedError("attribute list", len(b))
		}
		b = rest
		if want := fixedAttrSize(kind); want >= 0 && len(v) != want {
			return malformedError(fmt.Sprintf("attribute %d", kind), len(v))
		}
		if kind <= connAttrExpectedPackets {
			p.seenAttrs |= 1 << kind
		}
		if err := d.decodeAttr(&p, kind, v); err != nil {
			return err
		}
	}
	return d.finishRecord(&p)
}

// fixedAttrSize returns the length that an attribute of a connection must have, or -1 if it
// varies.
func fixedAttrSize(kind uint16) int {
	switch kind {
	case connAttrProtocol, connAttrEventKind:
		return 1
	case connAttrClientPort, connAttrVirtualPort, connAttrDestPort, connAttrState:
		return 2
	case connAttrFlags, connAttrFWMark, connAttrTimeout, connAttrRemaining, connAttrPackets:
		return 4
	case connAttrTimestamp, connAttrCookie:
		return 8
	case connAttrSeq:
		return seqPairSize
	case connAttrBound, connAttrDeletedByCommand:
		return 0
	}
	return -1
}

func (d *decoder) decodeAttr(p *partialRecord, kind uint16, v []byte) (err error) {
	r := &d.rec
	switch kind {
	case connAttrProtocol:
		r.Protocol = v[0]
	case connAttrClientAddr:
		p.caddr, err = decodeAddr(v)
	case connAttrVirtualAddr:
		p.vaddr, err = decodeAddr(v)
	case connAttrDestAddr:
		p.daddr, err = decodeAddr(v)
	case connAttrClientPort:
		p.cport = binary.BigEndian.Uint16(v)
	case connAttrVirtualPort:
		p.vport = binary.BigEndian.Uint16(v)
	case connAttrDestPort:
		p.dport = binary.BigEndian.Uint16(v)
	case connAttrFlags:
		r.Flags = nativeEndian.Uint32(v)
	case connAttrState:
		r.State = nativeEndian.Uint16(v)
	case connAttrFWMark:
		r.FWMark = nativeEndian.Uint32(v)
	case connAttrTimeout:
		r.Timeout = max(decodeMilliseconds(v).Truncate(time.Second), time.Second)
	case connAttrRemaining:
		r.Remaining = decodeMilliseconds(v)
	case connAttrPackets:
		r.Packets = nativeEndian.Uint32(v)
	case connAttrSeq:
		word := func(i int) uint32 { return nativeEndian.Uint32(v[4*i:]) }
		d.seq = conntable.SeqPair{
			In:  conntable.Seq{Init: word(0), Delta: word(1), Prev: word(2)},
			Out: conntable.Seq{Init: word(3), Delta: word(4), Prev: word(5)},
		}
		r.Seq = &d.seq
	case connAttrPEName:
		if n := len(v); n < 2 || n > maxPEName+1 || v[n-1] != 0 {
			return malformedError("engine's name", n)
		}
		r.PEName = string(v[:len(v)-1])
	case connAttrPEData:
		if len(v) == 0 || len(v) > maxPEData {
			return malformedError("engine's data", len(v))
		}
		r.PEData = v
	case connAttrBound:
		r.Bound = true
	case connAttrDeletedByCommand:
		r.Commanded = true
	case connAttrEventKind:
		r.Kind = Kind(v[0])
	case connAttrTimestamp:
		r.Stamp = nativeEndian.Uint64(v)
	case connAttrCookie:
		r.Cookie = nativeEndian.Uint64(v)
	}
	return err
}

func decodeAddr(v []byte) (netip.Addr, error) {
	a, ok := netip.AddrFromSlice(v)
	if !ok {
		return a, malformedError("address", len(v))
	}
	return a, nil
}

func decodeMilliseconds(v []byte) time.Duration {
	return time.Duration(nativeEndian.Uint32(v)) * time.Millisecond
}

func (d *decoder) finishRecord(p *partialRecord) error {
	if p.seenAttrs&requiredAttrs != requiredAttrs {
		return fmt.Errorf("usersync: entry lacks attributes %#x: %w", requiredAttrs&^p.seenAttrs, ErrMalformed)
	}
	if p.caddr.BitLen() != p.vaddr.BitLen() {
		return malformedError("client's address", p.caddr.BitLen()/8)
	}
	r := &d.rec
	if (r.PEData == nil) != (r.PEName == "") {
		return malformedError("engine's name without its data", len(r.PEName))
	}
	r.Template = r.Flags&conntable.FlagTemplate != 0
	r.Client = netip.AddrPortFrom(p.caddr, p.cport)
	r.Virtual = netip.AddrPortFrom(p.vaddr, p.vport)
	r.Dest = netip.AddrPortFrom(p.daddr, p.dport)
	return nil
}
