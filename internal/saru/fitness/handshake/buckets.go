package handshake

import "saru/partition"

// OwnBuckets has a director's open buckets at the ends of the last rounds, the latest first. On a LAN a
// director also sees the clients of the others, whose frames are flooded or which it forwards.
type OwnBuckets [maxAge + 2]partition.Set

// AddRound notes the buckets that are open now.
func (b *OwnBuckets) AddRound(open partition.Set) {
	copy(b[1:], b[:])
	b[0] = open
}

// Covers reports whether the director has had a sample's bucket since before its first segment. An open
// connection in one of the moving buckets does not count, since another director may have kept it.
func (b *OwnBuckets) Covers(divider *partition.Divider, moving partition.Set, s Sample) bool {
	d := divider.Decide(&partition.Packet{
		Src: s.Client.Addr(), Dst: s.Service.Addr(), Proto: partition.TCP, SrcPort: s.Client.Port(), DstPort: s.Service.Port(), Opens: true,
	})
	for _, open := range b[:s.Age+2] {
		if d.Class != partition.Open || !open.Has(d.Bucket) {
			return false
		}
	}
	return s.State != Advancing || !moving.Has(d.Bucket)
}
