package kernelsync

import "math"

// Sizes in bytes (ip_vs_sync.c: struct ip_vs_sync_mesg, ip_vs_sync_v4,
// ip_vs_sync_v6, ip_vs_sync_mesg_v0, ip_vs_sync_conn_v0).
const (
	HeaderSize  = 8
	RecordSize4 = 36
	RecordSize6 = 72
	// MaxRecords is the limit for one message, whose header counts records in one byte.
	MaxRecords = math.MaxUint8
	// MaxSize is the largest value of the header's size field.
	MaxSize      = math.MaxUint16
	seqDataSize  = 24
	headerSizeV0 = 4
	recordSizeV0 = 24
)

// Offsets within a record; the client, virtual and real addresses follow.
const (
	offsetType             = 0
	offsetProtocol         = 1
	offsetVersionAndLength = 2
	offsetFlags            = 4
	offsetState            = 8
	offsetClientPort       = 10
	offsetVirtualPort      = 12
	offsetDestPort         = 14
	offsetFWMark           = 16
	offsetTimeout          = 20
	offsetAddrs            = 24

	typeIPv6           = 1 << 0
	recordLengthMask   = 1<<12 - 1
	recordVersionShift = 12
	version1           = 1
)

// Option types (ip_vs_sync.c, IPVS_OPT_*).
const (
	optSeqData = 1
	optPEData  = 2
	optPEName  = 3
	// optFlagSkippable lets a receiver that does not know the type skip the option.
	optFlagSkippable = 0x40

	maxPEData = 255 // IP_VS_PEDATA_MAXLEN
	maxPEName = 16  // IP_VS_PENAME_MAXLEN
)

// IANA protocol numbers that IPVS balances.
const (
	ProtoTCP  = 6
	ProtoUDP  = 17
	ProtoESP  = 50
	ProtoAH   = 51
	ProtoSCTP = 132
)

// stateCount returns how many states proto has (include/net/ip_vs.h,
// IP_VS_TCP_S_LAST and its like), or 0 for a protocol that IPVS does not
// balance.
func stateCount(proto uint8) uint16 {
	switch proto {
	case ProtoTCP:
		return 11
	case ProtoUDP, ProtoESP, ProtoAH:
		return 1
	case ProtoSCTP:
		return 14
	}
	return 0
}

// templateStateCount is how many states a persistence template has
// (IP_VS_CTPL_S_LAST: NONE, ASSURED).
const templateStateCount = 2

// roundUpTo4 rounds n up to a multiple of 4 bytes, the alignment of records in a message.
func roundUpTo4(n int) int { return (n + 3) &^ 3 }
