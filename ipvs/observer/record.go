package observer

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"net/netip"
	"structs"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"saru/conntable"
	"saru/ipvs/usersync"
)

// A bpfRecord is one connection as the BPF programs write it. Its layout and the names of its
// fields are those of struct record in record.h. As in IPVS, the prefixes c, v and d stand for
// the client, the virtual service and the real server (destination).
type bpfRecord struct {
	_                                            structs.HostLayout
	stamp, timeout, remaining                    uint64
	caddr, vaddr, daddr                          [16]byte
	inSeq, outSeq                                conntable.Seq
	cookie, flags, fwmark, packets               uint32
	cport, vport, dport                          [2]byte
	state                                        uint16
	kind, protocol, af, daf, bound, peLen, brief uint8
}

const (
	recordSize = int(unsafe.Sizeof(bpfRecord{}))

	// These are the sizes of a persistence engine's name, and of the name with the engine's
	// data (struct engine in record.h).
	persistenceNameSize = 17
	persistenceInfoSize = persistenceNameSize + math.MaxUint8
)

// isExpiry tells a record's kind without decoding it.
func isExpiry(record []byte) bool {
	return len(record) >= recordSize && usersync.Kind(record[unsafe.Offsetof(bpfRecord{}.kind)]) == usersync.KindExpired
}

// A decoder decodes records without allocating.
type decoder struct {
	kernelHZ uint64
	record   usersync.Record
	seq      conntable.SeqPair
	// lastPEName is the name of the last persistence engine, kept to avoid an allocation.
	lastPEName string
}

// decode returns the first record of b, valid until the next call, and its size in b.
func (d *decoder) decode(b []byte) (*usersync.Record, int, error) {
	var in bpfRecord
	copy((*[recordSize]byte)(unsafe.Pointer(&in))[:], b)
	size := recordSize
	if in.peLen > 0 {
		size += persistenceInfoSize
	}
	if len(b) < size {
		return nil, 0, fmt.Errorf("BPF record of %d bytes, want %d: %w", len(b), size, usersync.ErrMalformed)
	}

	r := &d.record
	r.Kind = usersync.Kind(in.kind)
	r.Stamp = in.stamp
	r.Cookie = uint64(in.cookie)
	r.Brief = in.brief != 0
	r.Protocol, r.Template = in.protocol, in.flags&conntable.FlagTemplate != 0
	r.Client = decodeAddrPort(in.af, &in.caddr, in.cport)
	r.Virtual = decodeAddrPort(in.af, &in.vaddr, in.vport)
	r.Dest, r.Bound = decodeAddrPort(in.daf, &in.daddr, in.dport), in.bound != 0
	r.State = in.state
	r.Flags = in.flags
	r.FWMark = in.fwmark
	r.Packets = in.packets
	r.Timeout = max(time.Second, d.jiffiesToDuration(in.timeout).Truncate(time.Second))
	r.Remaining = d.jiffiesToDuration(in.remaining)

	r.Seq = nil
	r.PEName = ""
	r.PEData = nil
	if in.flags&conntable.FlagSeqMask != 0 {
		d.seq = conntable.SeqPair{In: in.inSeq, Out: in.outSeq}
		r.Seq = &d.seq
	}
	if engine := b[recordSize:]; in.peLen > 0 {
		if name, _, _ := bytes.Cut(engine[:persistenceNameSize], []byte{0}); string(name) != d.lastPEName {
			d.lastPEName = string(name)
		}
		r.PEName, r.PEData = d.lastPEName, engine[persistenceNameSize:][:in.peLen]
	}
	return r, size, nil
}

// jiffiesToDuration converts jiffies to whole milliseconds.
func (d *decoder) jiffiesToDuration(jiffies uint64) time.Duration {
	return time.Duration(min(jiffies, math.MaxUint32)*1000/d.kernelHZ) * time.Millisecond
}

func decodeAddrPort(family uint8, addr *[16]byte, port [2]byte) netip.AddrPort {
	a := netip.AddrFrom4([4]byte(addr[:]))
	if family == unix.AF_INET6 {
		a = netip.AddrFrom16(*addr)
	}
	return netip.AddrPortFrom(a, binary.BigEndian.Uint16(port[:]))
}
