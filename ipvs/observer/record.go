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

// record is struct record of record.h.
type record struct {
	_                                     structs.HostLayout
	stamp, timeout, remaining             uint64
	caddr, vaddr, daddr                   [16]byte
	inSeq, outSeq                         conntable.Seq
	cookie, flags, fwmark, packets        uint32
	cport, vport, dport                   [2]byte
	state                                 uint16
	kind, protocol, af, daf, bound, peLen uint8
}

const (
	recordSize = int(unsafe.Sizeof(record{}))

	// These are sizes of struct engine in record.h.
	engineNameSize = 17
	engineSize     = engineNameSize + math.MaxUint8
)

// A decoder decodes records without allocating.
type decoder struct {
	hz  uint64
	out usersync.Record
	seq conntable.SeqPair
	// lastEngine is the name of the last persistence engine, kept to avoid an allocation.
	lastEngine string
}

// decode returns the first record of b, valid until the next call, and its size in b.
func (d *decoder) decode(b []byte) (*usersync.Record, int, error) {
	var in record
	copy((*[recordSize]byte)(unsafe.Pointer(&in))[:], b)
	size := recordSize
	if in.peLen > 0 {
		size += engineSize
	}
	if len(b) < size {
		return nil, 0, fmt.Errorf("BPF record of %d bytes, want %d: %w", len(b), size, usersync.ErrMalformed)
	}

	r := &d.out
	r.Kind, r.Stamp, r.Cookie = usersync.Kind(in.kind), in.stamp, uint64(in.cookie)
	r.Protocol, r.Template = in.protocol, in.flags&conntable.FlagTemplate != 0
	r.Client = endpoint(in.af, &in.caddr, in.cport)
	r.Virtual = endpoint(in.af, &in.vaddr, in.vport)
	r.Dest, r.Bound = endpoint(in.daf, &in.daddr, in.dport), in.bound != 0
	r.State, r.Flags, r.FWMark, r.Packets = in.state, in.flags, in.fwmark, in.packets
	r.Timeout = max(time.Second, d.jiffiesToDuration(in.timeout).Truncate(time.Second))
	r.Remaining = d.jiffiesToDuration(in.remaining)

	r.Seq, r.PEName, r.PEData = nil, "", nil
	if in.flags&conntable.FlagSeqMask != 0 {
		d.seq = conntable.SeqPair{In: in.inSeq, Out: in.outSeq}
		r.Seq = &d.seq
	}
	if engine := b[recordSize:]; in.peLen > 0 {
		if name, _, _ := bytes.Cut(engine[:engineNameSize], []byte{0}); string(name) != d.lastEngine {
			d.lastEngine = string(name)
		}
		r.PEName, r.PEData = d.lastEngine, engine[engineNameSize:][:in.peLen]
	}
	return r, size, nil
}

// jiffiesToDuration converts jiffies to whole milliseconds.
func (d *decoder) jiffiesToDuration(jiffies uint64) time.Duration {
	return time.Duration(min(jiffies, math.MaxUint32)*1000/d.hz) * time.Millisecond
}

func endpoint(family uint8, addr *[16]byte, port [2]byte) netip.AddrPort {
	a := netip.AddrFrom4([4]byte(addr[:]))
	if family == unix.AF_INET6 {
		a = netip.AddrFrom16(*addr)
	}
	return netip.AddrPortFrom(a, binary.BigEndian.Uint16(port[:]))
}
