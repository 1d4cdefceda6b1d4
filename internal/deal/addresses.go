package deal

import (
	"encoding/binary"
	"hash/fnv"
	"net/netip"
	"slices"
)

// Buckets is the number of buckets of a share that deals addresses. About half of them may stand for one.
const Buckets = 2048

// FindBuckets returns the bucket of each address or network. Neighbouring addresses never collide, so
// a bucket seldom depends on the other addresses, and a reload leaves it as it is.
//
// All directors must compute the same buckets, so this function may never change.
func FindBuckets(addrs []netip.Prefix) map[netip.Prefix]int {
	bucketByAddr := map[netip.Prefix]int{}
	var isTaken [Buckets]bool
	for _, p := range slices.SortedFunc(slices.Values(addrs), netip.Prefix.Compare) {
		bytes := p.Addr().As16()
		network := fnv.New32a()
		network.Write(bytes[:14])
		b := int((network.Sum32() + uint32(binary.BigEndian.Uint16(bytes[14:]))) % Buckets)
		for tries := 0; isTaken[b] && tries < Buckets; tries++ {
			b = (b + 1) % Buckets
		}
		isTaken[b] = true
		bucketByAddr[p] = b
	}
	return bucketByAddr
}
