package forward

import (
	"encoding/binary"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
)

// randomPrefixes returns addresses and networks of both families. They may overlap. With few
// values for each byte, many have words in common.
func randomPrefixes(r *rand.Rand, count int, values []byte) (all []netip.Prefix) {
	for range count {
		b := make([]byte, []int{4, 16}[r.IntN(2)])
		for i := range b {
			b[i] = values[r.IntN(len(values))]
		}
		a, _ := netip.AddrFromSlice(b)
		all = append(all, netip.PrefixFrom(a, a.BitLen()-r.IntN(2)*r.IntN(a.BitLen()-7)))
	}
	return all
}

// interpretFence runs a Fence's program for a packet to dst. It returns whether the program
// marked the packet, and how many instructions it took.
func interpretFence(t *testing.T, code []byte, dst netip.Addr) (isMarked bool, steps int) {
	header, ether := append(make([]byte, 24), dst.AsSlice()...), "\x86\xdd"
	if dst.Is4() {
		header, ether = header[8:], "\x08\x00"
	}
	var reg [16]uint32
	for pc := 0; ; pc, steps = pc+1, steps+1 {
		insn := code[pc*insnSize:]
		op, to, imm := insn[0], &reg[insn[1]&15], binary.NativeEndian.Uint32(insn[4:])
		isTaken, isJump := map[byte]bool{
			opJump: true, opJumpIfEqual: *to == imm, opJumpIfNotEqual: *to != imm, opJumpIfAtLeast: *to >= imm, opJumpIfBelow: *to < imm, opJumpIfAbove: *to > imm,
		}[op]
		switch {
		case isTaken:
			pc += int(int16(binary.NativeEndian.Uint16(insn[2:])))
		case isJump:
		case op == opMovReg:
			*to = reg[insn[1]>>4]
		case op == opMovImm:
			*to = imm
		case op == opLoadMem && binary.NativeEndian.Uint16(insn[2:]) == skbPktTypeOffset:
			*to = unix.PACKET_HOST
		case op == opLoadMem && binary.NativeEndian.Uint16(insn[2:]) == skbControlBlockOffset:
			*to = 0
		case op == opLoadMem:
			*to = uint32(binary.NativeEndian.Uint16([]byte(ether)))
		case op == opLoadPacket:
			reg[r0] = binary.BigEndian.Uint32(header[int32(imm)-networkHeaderOffset:])
		case op == opCall:
			isMarked = true
		case op == opExit:
			return isMarked, steps
		default:
			t.Fatalf("unknown instruction %#x", op)
		}
	}
}

func TestFenceMarksExactlyItsAddressesInFewSteps(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, count := range []int{0, 1, 2, 3, 5, 20, 100, 1024} {
		for _, values := range [][]byte{{0, 255}, {0, 1, 2, 64, 127, 128, 200, 254, 255}} {
			vips := randomPrefixes(r, count, values)
			code := assembleFence(vips)
			for _, near := range append(randomPrefixes(r, 50, values), vips...) {
				first := near.Masked().Addr()
				for _, a := range slices.DeleteFunc([]netip.Addr{near.Addr(), near.Addr().Next(), first, first.Prev()}, func(a netip.Addr) bool { return !a.IsValid() }) {
					want := slices.ContainsFunc(vips, func(v netip.Prefix) bool { return v.Contains(a) })
					if got, steps := interpretFence(t, code, a); got != want || steps > 40 {
						t.Fatalf("%d prefixes: %v is marked: %v, want %v, after %d instructions", count, a, got, want, steps)
					}
				}
			}
		}
	}
}

// Addresses without a word in common make the longest program.
func TestKernelAcceptsFenceOf1024Addresses(t *testing.T) {
	newHostPair(t)
	var vips []netip.Prefix
	for i := range 1025 {
		vips = append(vips, netip.PrefixFrom(netip.AddrFrom16([16]byte{0x20, 1, byte(i >> 8), byte(i)}), 120))
	}
	fd, err := loadProgram(assembleRelabeler(vips, []byte{2, 0, 0, 0, 0, 1}))
	must(t, err)
	unix.Close(fd)
}
