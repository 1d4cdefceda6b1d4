package capacity

import (
	"encoding/binary"
	"slices"
	"testing"
	"time"
)

var client = planClientsInTurn(1).clientOf(70_000)

func TestFramesFormAValidTCPConversation(t *testing.T) {
	be := binary.BigEndian
	for kind, packets := range map[Kind]int{Short: 6, Slow: 6, Long: 35} {
		if len(scripts[kind]) != packets {
			t.Errorf("%s has %d packets, want %d", kind, len(scripts[kind]), packets)
		}
		// The buffer is used again, as the wire's is.
		var b [2048]byte
		var nextSeq, lastAck uint32
		for index, s := range scripts[kind] {
			ip := b[ethernetSize:writeFrame(b[:], sharedMAC, hostMAC(1), client, index, s)]
			tcp := ip[ipSize:]
			pseudoHeader := slices.Concat(ip[12:20], []byte{0, protocolTCP}, be.AppendUint16(nil, uint16(len(tcp))))
			if sumWords(ip[:ipSize]) != 0 || sumWords(slices.Concat(pseudoHeader, tcp)) != 0 || int(be.Uint16(ip[2:])) != len(ip) {
				t.Errorf("%s, packet %d: wrong checksum or length: % x", kind, index, ip)
			}
			seq, ack, flags := be.Uint32(tcp[4:]), be.Uint32(tcp[8:]), tcp[13]
			if index > 0 && seq != nextSeq || index > 1 && int32(ack-lastAck) < 0 {
				t.Errorf("%s, packet %d: seq %d and ack %d follow %d and %d", kind, index, seq, ack, nextSeq, lastAck)
			}
			if (flags == flagSYN) != (index == 0) || (flags&flagFIN != 0) != (index == packets-closingPackets) {
				t.Errorf("%s, packet %d: flags %#x", kind, index, flags)
			}
			nextSeq, lastAck = seq+uint32(len(tcp)-int(tcp[12]>>4)*4), ack
			if flags&(flagSYN|flagFIN) != 0 {
				nextSeq++
			}
		}
	}
}

// sumWords is 0 for bytes with a valid checksum.
func sumWords(b []byte) (sum int) {
	for word := range slices.Chunk(b, 2) {
		sum += int(binary.BigEndian.Uint16(word))
	}
	return sum % 0xffff
}

func TestOnlyShortConnectionsFitIntoTheWindow(t *testing.T) {
	const window = 50 * time.Millisecond
	if lifetimeOf(scripts[Short]) > window/10 || lifetimeOf(scripts[Slow]) < 3*window || lifetimeOf(scripts[Long]) < 3*window {
		t.Errorf("lifetimes are %v, %v and %v", lifetimeOf(scripts[Short]), lifetimeOf(scripts[Slow]), lifetimeOf(scripts[Long]))
	}
}

func TestForwardedPacketIsIdentifiedBareAndInATunnel(t *testing.T) {
	var b [2048]byte
	bare := b[:writeFrame(b[:], sharedMAC, hostMAC(1), client, 17, scripts[Long][17])]
	outer := slices.Concat([]byte{0x45, 0, 0, 0, 0, 0, 0, 0, 64, protocolIPIP, 0, 0}, hostAddr(2).AsSlice(), hostAddr(21).AsSlice())
	for _, frame := range [][]byte{bare, slices.Concat(bare[:ethernetSize], outer, bare[ethernetSize:])} {
		if conn, index, ok := identifyFrame(frame); !ok || conn != 70_000 || index != 17 {
			t.Errorf("identified as packet %d of %d, %t: % x", index, conn, ok, frame)
		}
	}
	copy(bare[ethernetSize+12:], hostAddr(2).AsSlice())
	if _, _, ok := identifyFrame(bare); ok {
		t.Error("a director's probe was taken for a client's packet")
	}
}
