package capacity

import (
	"encoding/binary"
	"net/netip"
	"time"
)

// A Kind is a shape of connection.
type Kind string

const (
	// Short is one request, and ends after 3 ms.
	Short Kind = "short"
	// Slow is one request whose reply takes longer than syncd's window.
	Slow Kind = "slow"
	// Long is 30 requests, one after another, and lasts as long as Slow.
	Long Kind = "long"
)

const (
	flagFIN = 0x01
	flagSYN = 0x02
	flagPSH = 0x08
	flagACK = 0x10

	requestSize = 100
	replySize   = 1000
	// closingPackets are the client's FIN and its last ACK.
	closingPackets = 2
)

// A segment is one packet of a client. seq and ack count from the initial sequence numbers.
type segment struct {
	at       time.Duration
	flags    byte
	seq, ack uint32
	size     int
}

// scripts has the client's packets for each kind. Replies do not pass a director.
var scripts = map[Kind][]segment{
	Short: writeScript(1, time.Millisecond, time.Millisecond),
	Slow:  writeScript(1, time.Millisecond, 180*time.Millisecond),
	Long:  writeScript(30, time.Millisecond, 6*time.Millisecond),
}

func writeScript(requests int, roundTrip, replyTime time.Duration) []segment {
	script := []segment{{flags: flagSYN}, {at: roundTrip, flags: flagACK, seq: 1, ack: 1}}
	at, seq, ack := roundTrip, uint32(1), uint32(1)
	for range requests {
		script = append(script, segment{at, flagACK | flagPSH, seq, ack, requestSize})
		at, seq, ack = at+replyTime, seq+requestSize, ack+replySize
	}
	return append(script,
		segment{at, flagACK, seq, ack, 0},
		segment{at, flagACK | flagFIN, seq, ack, 0},
		segment{at + roundTrip, flagACK, seq + 1, ack + 1, 0})
}

func lifetimeOf(script []segment) time.Duration { return script[len(script)-1].at }

const (
	ethernetSize = 14
	ipSize       = 20
	tcpSize      = 20
	protocolIPIP = 4
	protocolTCP  = 6
	servicePort  = 80
)

var vip = netip.MustParseAddr("10.8.0.100")

type mac [6]byte

// synOptions are a maximum segment size, selective acknowledgements and a window scale.
var synOptions = []byte{2, 4, 0x05, 0xb4, 1, 1, 4, 2, 1, 3, 3, 7}

// writeFrame writes packet number index of a connection to b, and returns its length. The
// payload is what b holds there, which must be zeros. The IP header's ID is the index.
func writeFrame(b []byte, to, from mac, client netip.AddrPort, index int, s segment) int {
	be := binary.BigEndian
	conn, _ := connOf(client.Addr().As4())
	*(*mac)(b), *(*mac)(b[6:]) = to, from
	be.PutUint16(b[12:], 0x0800)
	ip, tcp := b[ethernetSize:], b[ethernetSize+ipSize:]
	header, ack := tcpSize, conn*0x85ebca6b+s.ack
	clear(tcp[tcpSize:][:len(synOptions)])
	if s.flags&flagSYN != 0 {
		header, ack = tcpSize+copy(tcp[tcpSize:], synOptions), 0
	}
	be.PutUint32(ip, 0x4500<<16|uint32(ipSize+header+s.size))
	be.PutUint32(ip[4:], uint32(index)<<16|0x4000)
	be.PutUint32(ip[8:], 60<<24|protocolTCP<<16)
	*(*[4]byte)(ip[12:]), *(*[4]byte)(ip[16:]) = client.Addr().As4(), vip.As4()
	be.PutUint16(ip[10:], checksum(0, ip[:ipSize]))
	be.PutUint32(tcp, uint32(client.Port())<<16|servicePort)
	be.PutUint32(tcp[4:], conn*0x9e3779b1+s.seq)
	be.PutUint32(tcp[8:], ack)
	be.PutUint32(tcp[12:], uint32(header/4)<<28|uint32(s.flags)<<16|64240)
	be.PutUint32(tcp[16:], 0)
	pseudoHeader := uint32(^checksum(uint32(protocolTCP+header+s.size), ip[12:20]))
	be.PutUint16(tcp[16:], checksum(pseudoHeader, tcp[:header]))
	return ethernetSize + ipSize + header + s.size
}

// checksum is that of RFC 1071, for an even number of bytes.
func checksum(sum uint32, b []byte) uint16 {
	for ; len(b) >= 2; b = b[2:] {
		sum += uint32(b[0])<<8 | uint32(b[1])
	}
	sum = sum>>16 + sum&0xffff
	return ^uint16(sum + sum>>16)
}

// identifyFrame returns the connection and the index of a client's packet, bare or within
// IPIP. ok is false for any other frame.
func identifyFrame(frame []byte) (conn uint32, index int, ok bool) {
	be := binary.BigEndian
	if len(frame) < ethernetSize+ipSize+tcpSize || be.Uint16(frame[12:]) != 0x0800 {
		return 0, 0, false
	}
	ip := frame[ethernetSize:]
	if ip[9] == protocolIPIP {
		ip = ip[ipSize:]
	}
	conn, isClient := connOf([4]byte(ip[12:]))
	return conn, int(be.Uint16(ip[4:])), isClient && ip[9] == protocolTCP
}
