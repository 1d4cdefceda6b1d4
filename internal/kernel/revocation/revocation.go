// Package revocation ends the lease of a director whose clock has stood still.
//
// A hypervisor that pauses a guest stops its clock, and queues its frames. The guest wakes with a
// lease that seems live, and would accept flooded packets that its successor has long served. Its
// daemon learns that too late. So the successor floods a revocation before it opens the buckets. That
// frame stands in the queue before all those packets, and the paused director's filter obeys it.
//
// What must hold: a revocation has no effect on a director whose clock runs, even if it is replayed.
// It names the token of one heartbeat. Only holders of the cluster's key can compute that token, they
// reveal it no sooner than a lease after the heartbeat, and the filter forgets it by then.
//
// A revocation is a UDP datagram between the heartbeats' ports, which the hypervisor's firewall
// allows anyway. It goes to the shared MAC, so no host's IP layer takes it.
//
//	0          14               34    42      46                     64
//	+----------+----------------+-----+-------+----------------------+
//	| Ethernet | IPv4, TTL 255  | UDP | token | "saru lease revoked" |
//	+----------+----------------+-----+-------+----------------------+
package revocation

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/sock"
)

// The filters know a revocation by these values. partition/bpf/filter.bpf.c repeats them.
const (
	// TTL shows that no router has forwarded the packet (RFC 5082), so clients cannot guess tokens.
	TTL = 255
	// PacketSize is the IP packet's length in bytes.
	PacketSize = 50
)

// ErrRevoked is the result of a filter's Arm for a lease after it has obeyed a revocation.
var ErrRevoked = errors.New("a peer has revoked the lease")

// A Key is the cluster's secret from which tokens derive.
type Key [32]byte

// Token returns the token of a node's heartbeat n. It is never 0.
func (k *Key) Token(incarnation, n uint64) uint32 {
	// The input has a fixed length, so a plain hash is as good as an HMAC, which would allocate.
	var input [len(k) + 16]byte
	copy(input[:], k[:])
	binary.BigEndian.PutUint64(input[len(k):], incarnation)
	binary.BigEndian.PutUint64(input[len(k)+8:], n)
	sum := sha256.Sum256(input[:])
	return max(1, binary.BigEndian.Uint32(sum[:]))
}

// BuildFrame returns a revocation. from and to must be IPv4 addresses.
func BuildFrame(sharedMAC, ownMAC net.HardwareAddr, from, to netip.AddrPort, token uint32) []byte {
	ip := []byte{0x45, 0, 0, PacketSize, 0, 0, 0, 0, TTL, unix.IPPROTO_UDP, 0, 0}
	ip = slices.Concat(ip, from.Addr().AsSlice(), to.Addr().AsSlice())
	binary.BigEndian.PutUint16(ip[10:], sock.Checksum(0, ip))

	frame := binary.BigEndian.AppendUint16(slices.Concat(sharedMAC, ownMAC), unix.ETH_P_IP)
	frame = append(frame, ip...)
	const noChecksum = 0
	for _, field := range []uint16{from.Port(), to.Port(), uint16(PacketSize - len(ip)), noChecksum} {
		frame = binary.BigEndian.AppendUint16(frame, field)
	}
	frame = binary.BigEndian.AppendUint32(frame, token)
	return append(frame, "saru lease revoked"...)
}
