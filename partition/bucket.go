package partition

import (
	"encoding/binary"
	"math/bits"
	"net/netip"
)

// This file computes a packet's bucket exactly as the rules of partition/nft do.
//
// For ByHash the model is nft_jhash_eval in net/netfilter/nft_hash.c. It applies Bob Jenkins'
// lookup3 (include/linux/jhash.h) to the fields in the order of the Sense constants, and
// scales the result by hash*buckets>>32. An address is hashed as it is in the packet, except
// that the client's address is masked. A port is hashed as its two bytes in network order,
// followed by two zero bytes.

// Bucket returns the bucket of a flow from client to vip under a division. It
// does not allocate. A flow to an IPv4-mapped address counts as IPv4.
func (p *Plan) Bucket(d Division, client, vip netip.AddrPort) int {
	if v := vip.Addr().Unmap(); v.Is4() {
		client, vip = netip.AddrPortFrom(client.Addr().Unmap(), client.Port()), netip.AddrPortFrom(v, vip.Port())
	}
	return p.bucketWithoutUnmapping(d, client, vip)
}

// bucketWithoutUnmapping is like Bucket, but hashes an IPv4-mapped address as the 16 bytes
// that it has in an IPv6 packet, as the kernel's rules do.
func (p *Plan) bucketWithoutUnmapping(d Division, client, vip netip.AddrPort) int {
	if d.Method == ByBlock {
		return p.bucketByBlock(d, client, vip)
	}
	var buf [40]byte
	key := buf[:0]
	if d.Sense&SrcAddr != 0 {
		key = appendAddr(key, d.maskClient(client.Addr()))
	}
	if d.Sense&DstAddr != 0 {
		key = appendAddr(key, vip.Addr())
	}
	if d.Sense&SrcPort != 0 {
		key = append(key, byte(client.Port()>>8), byte(client.Port()), 0, 0)
	}
	if d.Sense&DstPort != 0 {
		key = append(key, byte(vip.Port()>>8), byte(vip.Port()), 0, 0)
	}
	return p.hashToBucket(key)
}

// AddrBucket returns the bucket of a packet without ports, such as an ICMP echo request. Only
// the source address is hashed, regardless of the plan's divisions. An IPv4-mapped address
// counts as IPv4.
func (p *Plan) AddrBucket(src netip.Addr) int { return p.addrBucketWithoutUnmapping(src.Unmap()) }

func (p *Plan) addrBucketWithoutUnmapping(src netip.Addr) int {
	var buf [16]byte
	return p.hashToBucket(appendAddr(buf[:0], src))
}

// maskClient applies the division's netmask to a client's address.
func (d Division) maskClient(a netip.Addr) netip.Addr {
	if n := d.Bits(a.Is4()); n < a.BitLen() {
		if masked, err := a.Prefix(n); err == nil {
			return masked.Addr()
		}
	}
	return a
}

func (p *Plan) bucketByBlock(d Division, client, vip netip.AddrPort) int {
	switch d.Sense {
	case SrcAddr:
		return p.blockIndex(first32Bits(d.maskClient(client.Addr())), 32)
	case DstAddr:
		return p.blockIndex(first32Bits(vip.Addr()), 32)
	case SrcPort:
		return p.blockIndex(uint32(client.Port()), 16)
	}
	return p.blockIndex(uint32(vip.Port()), 16)
}

// blockIndex cuts the range of a packet field that is width bits wide into p.Buckets equal
// blocks (method ByBlock), and returns the number of the block that contains value.
func (p *Plan) blockIndex(value uint32, width int) int {
	return int(uint64(value) * uint64(p.Buckets) >> width)
}

// BlockStart returns the lowest value of a packet field (a port or an address, width bits
// wide) that the method ByBlock maps to bucket. A bucket's block of values ends where the next
// one starts.
func (p *Plan) BlockStart(bucket, width int) uint64 {
	return uint64(bucket) << width / uint64(p.Buckets)
}

func first32Bits(a netip.Addr) uint32 {
	var buf [16]byte
	return binary.BigEndian.Uint32(appendAddr(buf[:0], a))
}

func (p *Plan) hashToBucket(key []byte) int {
	return int(uint64(jhash(key, p.Seed)) * uint64(p.Buckets) >> 32)
}

func appendAddr(key []byte, a netip.Addr) []byte {
	if a.Is4() {
		b := a.As4()
		return append(key, b[:]...)
	}
	b := a.As16()
	return append(key, b[:]...)
}

// jhash is the function of the same name in include/linux/jhash.h. It reads blocks of twelve
// bytes as words in host order, and the tail byte by byte.
func jhash(key []byte, seed uint32) uint32 {
	a := 0xdeadbeef + uint32(len(key)) + seed
	b, c := a, a
	for ; len(key) > 12; key = key[12:] {
		a += binary.NativeEndian.Uint32(key)
		b += binary.NativeEndian.Uint32(key[4:])
		c += binary.NativeEndian.Uint32(key[8:])
		a, b, c = jhashMix(a, b, c)
	}
	if len(key) == 0 {
		return c
	}
	var tail [12]byte
	copy(tail[:], key)
	a += binary.LittleEndian.Uint32(tail[0:])
	b += binary.LittleEndian.Uint32(tail[4:])
	c += binary.LittleEndian.Uint32(tail[8:])
	return jhashFinal(a, b, c)
}

func jhashMix(a, b, c uint32) (uint32, uint32, uint32) {
	a -= c
	a ^= bits.RotateLeft32(c, 4)
	c += b
	b -= a
	b ^= bits.RotateLeft32(a, 6)
	a += c
	c -= b
	c ^= bits.RotateLeft32(b, 8)
	b += a
	a -= c
	a ^= bits.RotateLeft32(c, 16)
	c += b
	b -= a
	b ^= bits.RotateLeft32(a, 19)
	a += c
	c -= b
	c ^= bits.RotateLeft32(b, 4)
	b += a
	return a, b, c
}

func jhashFinal(a, b, c uint32) uint32 {
	c ^= b
	c -= bits.RotateLeft32(b, 14)
	a ^= c
	a -= bits.RotateLeft32(c, 11)
	b ^= a
	b -= bits.RotateLeft32(a, 25)
	c ^= b
	c -= bits.RotateLeft32(b, 16)
	a ^= c
	a -= bits.RotateLeft32(c, 4)
	b ^= a
	b -= bits.RotateLeft32(a, 14)
	c ^= b
	c -= bits.RotateLeft32(b, 24)
	return c
}
