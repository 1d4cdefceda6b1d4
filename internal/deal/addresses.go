package deal

import (
	"encoding/binary"
	"hash/fnv"
	"net/netip"
	"slices"
)

const (
	// Buckets is the number of buckets of a share that deals addresses. Each heartbeat costs time for each.
	Buckets = 512
	// addressBuckets leaves two buckets that stand for no address to each of sixteen directors.
	addressBuckets = Buckets - 32
	// collisionStep is the distance to the next bucket that an address tries. With a step of 1, an address
	// would displace its neighbour, and so a whole range. The step has no factor in common with addressBuckets.
	collisionStep = 181
)

// FindBuckets returns the bucket of each address or network. Neighbouring addresses never collide, so
// a bucket seldom depends on the other addresses, and a reload leaves it as it is. Addresses share
// buckets only if there are too few.
//
// All directors must compute the same buckets, so this function may never change.
func FindBuckets(addrs []netip.Prefix) map[netip.Prefix]int {
	bucketByAddr := map[netip.Prefix]int{}
	for round := range slices.Chunk(slices.SortedFunc(slices.Values(addrs), netip.Prefix.Compare), addressBuckets) {
		var isTaken [addressBuckets]bool
		for _, p := range round {
			bytes := p.Addr().As16()
			network := fnv.New32a()
			network.Write(bytes[:14])
			b := int((network.Sum32()%addressBuckets + uint32(binary.BigEndian.Uint16(bytes[14:]))) % addressBuckets)
			for isTaken[b] {
				b = (b + collisionStep) % addressBuckets
			}
			isTaken[b] = true
			bucketByAddr[p] = b
		}
	}
	return bucketByAddr
}
