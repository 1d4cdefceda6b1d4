package conntable

import (
	"net/netip"
	"time"
)

// Flags of a connection, as the kernel's sync protocol carries them
// (include/uapi/linux/ip_vs.h, IP_VS_CONN_F_*).
const (
	// FlagFwdMask selects the forwarding method, which is one of the next five values: NAT,
	// the local node, tunnelling, direct routing ("gatewaying") or bypass.
	FlagFwdMask   uint32 = 0x0007
	FlagFwdMasq   uint32 = 0
	FlagFwdLocal  uint32 = 1
	FlagFwdTunnel uint32 = 2
	FlagFwdGate   uint32 = 3
	FlagFwdBypass uint32 = 4
	// FlagSync marks an entry that a sync message created.
	FlagSync     uint32 = 0x0020
	FlagNoOutput uint32 = 0x0080
	// FlagInactive marks a connection that counts as inactive at its real server.
	FlagInactive uint32 = 0x0100
	FlagOutSeq   uint32 = 0x0200
	FlagInSeq    uint32 = 0x0400
	FlagSeqMask  uint32 = 0x0600
	// FlagNoCPort marks a connection whose client port is not known yet.
	FlagNoCPort uint32 = 0x0800
	// FlagTemplate marks a persistence template.
	FlagTemplate  uint32 = 0x1000
	FlagOnePacket uint32 = 0x2000
	// FlagBackupMask has the flags that the kernel's backup thread takes from a sync message.
	FlagBackupMask = FlagFwdMask | FlagNoOutput | FlagInactive | FlagSeqMask | FlagNoCPort | FlagTemplate
)

const (
	// FlagEvictable marks a TCP connection under full NAT whose tracking entry is not assured, because
	// the client has not completed its handshake. IPVS calls it established after any ACK, even a wrong one.
	// The flag is passed to peers, but not to the kernel.
	FlagEvictable uint32 = 0x8000
	// FlagPeerMask has the flags that are passed to peers.
	FlagPeerMask = FlagBackupMask | FlagEvictable
)

// FlagRestored marks a connection that this node announced, and that its kernel may lack:
// peers gave it back after a restart, or the kernel lost it. The flag exists only in this
// node's Table, and is passed neither to the kernel nor to peers. The connection's next packet
// through this director clears it (see ApplyLocal and Extend).
const FlagRestored uint32 = 1 << 31

// A Key identifies a connection. The kernel looks entries up by the same fields
// (net/netfilter/ipvs/ip_vs_conn.c, __ip_vs_conn_in_get and ip_vs_ct_in_get).
type Key struct {
	// Client has port 0 in a template.
	Client netip.AddrPort
	// Virtual is the service's address. In a fwmark template the address holds the mark.
	Virtual netip.AddrPort
	// Protocol is the IANA protocol number, or 0 in a fwmark template.
	Protocol uint8
	Template bool
}

// A Connection is one IPVS connection entry, with the fields of the kernel's sync
// protocol (net/netfilter/ipvs/ip_vs_sync.c, struct ip_vs_sync_v4).
type Connection struct {
	Key
	// Dest is the real server.
	Dest netip.AddrPort
	// Source is what the real server sees in place of Client under full NAT, and otherwise invalid.
	// It has the client's family. The kernel keeps it in connection tracking, not in IPVS.
	Source netip.AddrPort
	// State is an index into the protocol's table of states (include/net/ip_vs.h,
	// IP_VS_TCP_S_*).
	State uint16
	// Flags holds the Flag constants.
	Flags uint32
	// FWMark is the firewall mark of the packet that created the entry.
	FWMark uint32
	// Timeout is the state's full timeout, in whole seconds.
	Timeout time.Duration
	// Seq is set for applications that change the size of packets, such as FTP. Otherwise it
	// is nil.
	Seq *SeqPair
	// PEName names the persistence engine, in at most 16 bytes.
	PEName string
	// PEData is the persistence engine's data, such as a SIP call ID. It has at most 255
	// bytes.
	PEData []byte
}

// Seq is the adjustment of one direction's TCP sequence numbers
// (include/net/ip_vs.h, struct ip_vs_seq).
type Seq struct {
	// Init is the sequence number from which on the offset Delta applies. Prev is the offset
	// for earlier packets.
	Init, Delta, Prev uint32
}

// A SeqPair holds the adjustments of TCP sequence numbers for both directions of a connection.
type SeqPair struct {
	In, Out Seq
}

// A Record is the state of a connection at one version.
type Record struct {
	Connection
	Version Version
	// Remaining is the time from now until the entry expires.
	Remaining time.Duration
	// Deleted marks a tombstone: the connection is gone.
	Deleted bool
	// Cookie distinguishes the local kernel's successive entries of one key. It is 0 if
	// unknown, and is not sent to peers.
	Cookie uint16
	// Moved reports that the kernel's entry has another real server than this record, as noted
	// by Table.NoteMove. Only Take and TakeAll set it.
	Moved bool
}
