package peer

import (
	"encoding/binary"
	"slices"

	"saru/conntable"
)

// A batchEncoder encodes a slice of records into as many messages as it takes. It sorts them
// into groups with the same service, real server and state, so that these fields are encoded
// once.
type batchEncoder struct {
	enc         encoder
	headerClock uint64
	ownID       conntable.NodeID

	recs   []conntable.Record
	groups []recordGroup
	// groupHashSlots is a hash table for finding a group. Each slot holds an index into groups
	// plus 1, or 0 if it is empty.
	groupHashSlots []int32
	// groupOfRecord has each record's group, or -1 for a record that cannot be encoded.
	groupOfRecord []int32
	// ranges has one element for each group, in encoding order.
	ranges []groupRange
	// indicesByGroup holds the indices of the records, sorted by group.
	indicesByGroup []int32
	// nextRange is the index in ranges of the group that is encoded next.
	nextRange int
	// encodedInRange counts the records of nextRange that are already encoded.
	encodedInRange int
}

// A groupRange locates the records of one group: they are
// batchEncoder.indicesByGroup[from:to].
type groupRange struct{ group, from, to int32 }

// load sorts recs into groups for appendNextMessage, and counts those that cannot be encoded
// in d. self is the sending node. load returns the clock value for the message headers: the
// version that most of the records have, as updates that are announced together do.
func (b *batchEncoder) load(recs []conntable.Record, self conntable.NodeID, d *dropCounters) uint64 {
	b.ownID, b.recs = self, recs
	b.headerClock = majorityClock(recs)
	b.assignGroups(d)
	b.sortByGroup()
	return b.headerClock
}

// assignGroups finds each record's group.
func (b *batchEncoder) assignGroups(d *dropCounters) {
	size := 64
	for size < 2*len(b.recs) {
		size *= 2
	}
	if len(b.groupHashSlots) < size {
		b.groupHashSlots = make([]int32, size)
	}
	clear(b.groupHashSlots)
	b.groups = b.groups[:0]
	b.groupOfRecord = b.groupOfRecord[:0]
	b.ranges = b.ranges[:0]
	var g recordGroup
	for i := range b.recs {
		if !groupOf(&b.recs[i], b.headerClock, b.ownID, &g) {
			d.count(DropUnencodable)
			b.groupOfRecord = append(b.groupOfRecord, -1)
			continue
		}
		id := b.findOrAddGroup(&g)
		// For now the field to counts the group's records. sortByGroup turns it into an index.
		b.ranges[id].to++
		b.groupOfRecord = append(b.groupOfRecord, id)
	}
}

// findOrAddGroup returns the index of g in groups.
func (b *batchEncoder) findOrAddGroup(g *recordGroup) int32 {
	mask := uint64(len(b.groupHashSlots) - 1)
	at := g.hash() & mask
	for ; b.groupHashSlots[at] != 0; at = (at + 1) & mask {
		if id := b.groupHashSlots[at] - 1; b.groups[id] == *g {
			return id
		}
	}
	id := int32(len(b.groups))
	b.groups = append(b.groups, *g)
	b.ranges = append(b.ranges, groupRange{group: id})
	b.groupHashSlots[at] = id + 1
	return id
}

func (g *recordGroup) hash() uint64 {
	const prime = 0x9e3779b97f4a7c15
	h := uint64(g.packProtocolStateFlags()) ^ uint64(g.layoutFlags)<<32 ^ uint64(g.timeoutSeconds)<<40
	h = h*prime ^ uint64(g.fwmark) ^ uint64(g.virtual.Port())<<32 ^ uint64(g.dest.Port())<<48
	v, d := g.virtual.Addr().As16(), g.dest.Addr().As16()
	h = h*prime ^ binary.BigEndian.Uint64(v[:8])
	h = h*prime ^ binary.BigEndian.Uint64(d[:8])
	h = h*prime ^ binary.BigEndian.Uint64(v[8:])
	h = h*prime ^ binary.BigEndian.Uint64(d[8:])
	h *= prime
	return h ^ h>>32
}

// sortByGroup sorts the groups, and makes the records of each group adjacent in b.indicesByGroup.
func (b *batchEncoder) sortByGroup() {
	slices.SortFunc(b.ranges, func(x, y groupRange) int { return b.groups[x.group].compare(&b.groups[y.group]) })
	b.indicesByGroup = slices.Grow(b.indicesByGroup[:0], len(b.recs))[:len(b.recs)]
	// The hash table is no longer needed, so its memory is reused.
	place := b.groupHashSlots[:len(b.groups)]
	at := int32(0)
	for i := range b.ranges {
		r := &b.ranges[i]
		r.from = at
		r.to = at + r.to
		place[r.group] = at
		at = r.to
	}
	b.indicesByGroup = b.indicesByGroup[:at]
	for i, id := range b.groupOfRecord {
		if id >= 0 {
			b.indicesByGroup[place[id]] = int32(i)
			place[id]++
		}
	}
	b.nextRange, b.encodedInRange = 0, 0
}

// appendNextMessage appends records to buf, up to a total of limit bytes. It returns the message
// and its number of records, which is 0 when none are left.
func (b *batchEncoder) appendNextMessage(buf []byte, limit int) ([]byte, int) {
	b.enc.reset(buf, limit, b.headerClock)
	n := 0
	for b.nextRange < len(b.ranges) {
		r := &b.ranges[b.nextRange]
		some := b.enc.appendGroups(b.recs, b.indicesByGroup[int(r.from)+b.encodedInRange:r.to], &b.groups[r.group])
		n += some
		b.encodedInRange += some
		if int(r.from)+b.encodedInRange < int(r.to) {
			break
		}
		b.nextRange, b.encodedInRange = b.nextRange+1, 0
	}
	return b.enc.buf, n
}

// majorityClock returns the clock value that more than half of recs have (Boyer and Moore's
// majority vote). Without such a majority it returns that of some record.
func majorityClock(recs []conntable.Record) uint64 {
	var clock uint64
	votes := 0
	for i := range recs {
		switch v := recs[i].Version.Clock; {
		case votes == 0:
			clock, votes = v, 1
		case v == clock:
			votes++
		default:
			votes--
		}
	}
	return min(clock, conntable.MaxClock)
}
