package kernelsync

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"time"

	"saru/conntable"
)

// Errors that drop a whole message, or its remaining records.
var (
	ErrShort   = errors.New("kernelsync: message shorter than its header")
	ErrSize    = errors.New("kernelsync: size field is not the message's size")
	ErrSyncID  = errors.New("kernelsync: foreign sync ID")
	ErrRecord  = errors.New("kernelsync: malformed record; the rest of the message is dropped")
	ErrVersion = errors.New("kernelsync: record of a newer version; the rest of the message is dropped")
	ErrType    = errors.New("kernelsync: record of an unknown address family; the rest of the message is dropped")
	ErrOption  = errors.New("kernelsync: malformed option; the rest of the message is dropped")
)

// Counts has a Decoder's counters.
type Counts struct {
	// Messages counts the calls of Decode.
	Messages uint64
	// Records counts the records that were passed to the caller.
	Records uint64
	// These count the messages that were dropped, wholly or from some record on, by the error
	// of the same name.
	Short, Size, SyncID, Record, Version, Type, Option uint64
	// UnknownOption counts the records dropped for a mandatory option of an unknown type. It
	// and the next five count single records, whose message is read on.
	UnknownOption uint64
	// Protocol counts the records dropped because IPVS does not balance their protocol.
	Protocol uint64
	// State counts the records dropped for a state that their protocol does not have.
	State uint64
	// OnePacket counts the records dropped because they use one-packet scheduling, which is
	// never mirrored.
	OnePacket uint64
	// Template counts the templates dropped because they have the flag for an unknown client
	// port.
	Template uint64
	// PE counts the records dropped because they have persistence data but no persistence
	// engine's name.
	PE uint64
	// Miscounted counts the messages with a wrong count of records. They are accepted.
	Miscounted uint64
}

func (c *Counts) countError(err error) error {
	switch err {
	case ErrShort:
		c.Short++
	case ErrSize:
		c.Size++
	case ErrSyncID:
		c.SyncID++
	case ErrRecord:
		c.Record++
	case ErrVersion:
		c.Version++
	case ErrType:
		c.Type++
	case ErrOption:
		c.Option++
	}
	return err
}

// A Decoder decodes messages. The zero value accepts every sync ID. It is not
// safe for concurrent use.
type Decoder struct {
	// SyncID is the only one accepted; 0 accepts all, as the kernel does.
	SyncID uint8
	Counts Counts

	conn conntable.Connection
}

// Decode calls fn with each connection in msg, the payload of one UDP datagram. The
// connection is valid only during the call; its Seq may be kept, and its PEData as
// long as msg. Decode returns one of the Err values if it dropped the message or the
// rest of it. Single dropped records are only counted.
func (d *Decoder) Decode(msg []byte, fn func(*conntable.Connection)) error {
	d.Counts.Messages++
	if len(msg) < headerSizeV0 {
		return d.Counts.countError(ErrShort)
	}
	if int(binary.BigEndian.Uint16(msg[2:])) != len(msg) {
		return d.Counts.countError(ErrSize)
	}
	if d.SyncID != 0 && msg[1] != d.SyncID {
		return d.Counts.countError(ErrSyncID)
	}
	if len(msg) >= HeaderSize && msg[0] == 0 && msg[5] == version1 && msg[6] == 0 && msg[7] == 0 {
		return d.Counts.countError(d.decodeVersion1(msg, fn))
	}
	return d.Counts.countError(d.decodeVersion0(msg, fn))
}

func (d *Decoder) decodeVersion1(msg []byte, fn func(*conntable.Connection)) error {
	n := 0
	for at := HeaderSize; at < len(msg); n++ {
		rec := msg[at:]
		if len(rec) < RecordSize4 {
			return ErrRecord
		}
		verLen := binary.BigEndian.Uint16(rec[offsetVersionAndLength:])
		length := int(verLen & recordLengthMask)
		if length > len(rec) {
			return ErrRecord
		}
		if verLen>>recordVersionShift != 0 {
			return ErrVersion
		}
		ok, err := d.decodeRecord(rec[:length])
		if err != nil {
			return err
		}
		if ok {
			d.Counts.Records++
			fn(&d.conn)
		}
		at += roundUpTo4(length)
	}
	if uint8(n) != msg[4] {
		d.Counts.Miscounted++
	}
	return nil
}

// decodeRecord decodes rec into d.conn. It returns false if only this record is dropped, and
// an error if the rest of the message is dropped too.
func (d *Decoder) decodeRecord(rec []byte) (bool, error) {
	if len(rec) < RecordSize4 {
		return false, ErrRecord
	}
	size := RecordSize4
	switch {
	case rec[offsetType]&typeIPv6 != 0:
		size = RecordSize6
	case rec[offsetType] != 0:
		return false, ErrType
	}
	if len(rec) < size {
		return false, ErrRecord
	}
	c := &d.conn
	*c = conntable.Connection{
		State:   binary.BigEndian.Uint16(rec[offsetState:]),
		Flags:   binary.BigEndian.Uint32(rec[offsetFlags:]),
		FWMark:  binary.BigEndian.Uint32(rec[offsetFWMark:]),
		Timeout: time.Duration(binary.BigEndian.Uint32(rec[offsetTimeout:])) * time.Second,
	}
	c.Protocol = rec[offsetProtocol]
	c.Template = c.Flags&conntable.FlagTemplate != 0
	c.Client = decodeAddrPort(rec, size, 0, offsetClientPort)
	c.Virtual = decodeAddrPort(rec, size, 1, offsetVirtualPort)
	c.Dest = decodeAddrPort(rec, size, 2, offsetDestPort)
	ok, err := d.decodeOptions(rec[size:])
	if !ok || err != nil {
		return false, err
	}
	return d.validate(), nil
}

func decodeAddrPort(rec []byte, size, which, offPort int) netip.AddrPort {
	port := binary.BigEndian.Uint16(rec[offPort:])
	if size == RecordSize6 {
		return netip.AddrPortFrom(netip.AddrFrom16([16]byte(rec[offsetAddrs+16*which:])), port)
	}
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte(rec[offsetAddrs+4*which:])), port)
}

func (d *Decoder) decodeOptions(opts []byte) (bool, error) {
	const pe = 1 << optPEData
	var seen uint
	for len(opts) > 0 {
		if len(opts) < 2 {
			return false, ErrOption
		}
		kind, n := opts[0], int(opts[1])
		if n == 0 || 2+n > len(opts) {
			return false, ErrOption
		}
		data := opts[2 : 2+n]
		opts = opts[2+n:]
		known := kind &^ optFlagSkippable
		switch known {
		case optSeqData, optPEData, optPEName:
			if seen&(1<<known) != 0 {
				return false, ErrOption
			}
			seen |= 1 << known
		}
		switch known {
		case optSeqData:
			if n != seqDataSize {
				return false, ErrOption
			}
			d.decodeSeq(data, binary.BigEndian)
		case optPEData:
			d.conn.PEData = data
		case optPEName:
			if n > maxPEName {
				return false, ErrOption
			}
			d.conn.PEName = string(data)
		default:
			if kind&optFlagSkippable == 0 {
				d.Counts.UnknownOption++
				return false, nil
			}
		}
	}
	if seen&pe != 0 && d.conn.PEName == "" {
		d.Counts.PE++
		return false, nil
	}
	return true, nil
}

func (d *Decoder) decodeSeq(data []byte, order binary.ByteOrder) {
	word := func(i int) uint32 { return order.Uint32(data[4*i:]) }
	d.conn.Seq = &conntable.SeqPair{
		In:  conntable.Seq{Init: word(0), Delta: word(1), Prev: word(2)},
		Out: conntable.Seq{Init: word(3), Delta: word(4), Prev: word(5)},
	}
}

// validate reports whether the kernel would accept d.conn (ip_vs_proc_sync_conn,
// ip_vs_conn_fill_param_sync). Otherwise it counts the reason.
func (d *Decoder) validate() bool {
	c := &d.conn
	if c.Flags&conntable.FlagOnePacket != 0 {
		d.Counts.OnePacket++
		return false
	}
	if c.Template {
		if c.Flags&conntable.FlagNoCPort != 0 {
			d.Counts.Template++
			return false
		}
		if c.State >= templateStateCount {
			d.Counts.State++
			return false
		}
		return true
	}
	n := stateCount(c.Protocol)
	if n == 0 {
		d.Counts.Protocol++
		return false
	}
	if c.State >= n {
		d.Counts.State++
		return false
	}
	return true
}

func (d *Decoder) decodeVersion0(msg []byte, fn func(*conntable.Connection)) error {
	at := headerSizeV0
	for range msg[0] {
		rec := msg[at:]
		if len(rec) < recordSizeV0 {
			return ErrRecord
		}
		flags := uint32(binary.BigEndian.Uint16(rec[20:]))
		d.conn = conntable.Connection{State: binary.BigEndian.Uint16(rec[22:]), Flags: flags}
		c := &d.conn
		c.Protocol = rec[1]
		c.Template = flags&conntable.FlagTemplate != 0
		c.Client = netip.AddrPortFrom(netip.AddrFrom4([4]byte(rec[8:])), binary.BigEndian.Uint16(rec[2:]))
		c.Virtual = netip.AddrPortFrom(netip.AddrFrom4([4]byte(rec[12:])), binary.BigEndian.Uint16(rec[4:]))
		c.Dest = netip.AddrPortFrom(netip.AddrFrom4([4]byte(rec[16:])), binary.BigEndian.Uint16(rec[6:]))
		at += recordSizeV0
		if flags&conntable.FlagSeqMask != 0 {
			if len(msg) < at+seqDataSize {
				return ErrRecord
			}
			d.decodeSeq(msg[at:], binary.NativeEndian)
			at += seqDataSize
		}
		if d.validate() {
			d.Counts.Records++
			fn(c)
		}
	}
	return nil
}
