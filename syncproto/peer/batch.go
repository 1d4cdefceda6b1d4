package peer

import (
	"encoding/binary"
	"slices"

	"saru/conntable"
)

// A batch encodes records into messages. It sorts them into groups, so that their
// common fields are encoded once.
type batch struct {
	enc   encoder
	clock uint64
	self  conntable.NodeID

	recs   []conntable.Record
	groups []group
	// slots is a hash table of the groups. It holds each group's index plus 1.
	slots []int32
	// groupOfRecord has each record's group, or -1 for a record that cannot be encoded.
	groupOfRecord []int32
	// ranges has one element for each group, in encoding order.
	ranges []groupRange
	// order holds the indices of the records, sorted by group.
	order []int32
	// nextRange is the range that is encoded next.
	nextRange int
	// encodedInRange counts the records of nextRange that are already encoded.
	encodedInRange int
}

// A groupRange locates the records of one group in batch.order.
type groupRange struct{ group, from, to int32 }

// load prepares recs for sending by self, and drops those that cannot be encoded.
// It returns the clock for the message headers. That is the version that most
// records share, as those of one flush do.
func (b *batch) load(recs []conntable.Record, self conntable.NodeID, d *dropCounters) uint64 {
	b.self, b.recs = self, recs
	b.clock = commonClock(recs)
	b.assignGroups(d)
	b.sortByGroup()
	return b.clock
}

// assignGroups finds each record's group.
func (b *batch) assignGroups(d *dropCounters) {
	size := 64
	for size < 2*len(b.recs) {
		size *= 2
	}
	if len(b.slots) < size {
		b.slots = make([]int32, size)
	}
	clear(b.slots)
	b.groups, b.groupOfRecord, b.ranges = b.groups[:0], b.groupOfRecord[:0], b.ranges[:0]
	var g group
	for i := range b.recs {
		if !groupOf(&b.recs[i], b.clock, b.self, &g) {
			d.count(DropUnencodable)
			b.groupOfRecord = append(b.groupOfRecord, -1)
			continue
		}
		id := b.findOrAddGroup(&g)
		// Until sortByGroup, to counts the group's records.
		b.ranges[id].to++
		b.groupOfRecord = append(b.groupOfRecord, id)
	}
}

// findOrAddGroup returns the index of g in groups.
func (b *batch) findOrAddGroup(g *group) int32 {
	mask := uint64(len(b.slots) - 1)
	at := g.hash() & mask
	for ; b.slots[at] != 0; at = (at + 1) & mask {
		if id := b.slots[at] - 1; b.groups[id] == *g {
			return id
		}
	}
	id := int32(len(b.groups))
	b.groups = append(b.groups, *g)
	b.ranges = append(b.ranges, groupRange{group: id})
	b.slots[at] = id + 1
	return id
}

func (g *group) hash() uint64 {
	const prime = 0x9e3779b97f4a7c15
	h := uint64(g.kind()) ^ uint64(g.layout)<<32 ^ uint64(g.timeout)<<40
	h = h*prime ^ uint64(g.fwmark) ^ uint64(g.virtual.Port())<<32 ^ uint64(g.dest.Port())<<48
	v, d := g.virtual.Addr().As16(), g.dest.Addr().As16()
	for i := 0; i < 16; i += 8 {
		h = h*prime ^ binary.BigEndian.Uint64(v[i:])
		h = h*prime ^ binary.BigEndian.Uint64(d[i:])
	}
	h *= prime
	return h ^ h>>32
}

// sortByGroup sorts the groups, and makes the records of each group adjacent in b.order.
func (b *batch) sortByGroup() {
	slices.SortFunc(b.ranges, func(x, y groupRange) int { return b.groups[x.group].compare(&b.groups[y.group]) })
	b.order = slices.Grow(b.order[:0], len(b.recs))[:len(b.recs)]
	// The hash table is no longer needed, so its memory is reused.
	place := b.slots[:len(b.groups)]
	at := int32(0)
	for i := range b.ranges {
		r := &b.ranges[i]
		r.from, r.to, place[r.group] = at, at+r.to, at
		at = r.to
	}
	b.order = b.order[:at]
	for i, id := range b.groupOfRecord {
		if id >= 0 {
			b.order[place[id]] = int32(i)
			place[id]++
		}
	}
	b.nextRange, b.encodedInRange = 0, 0
}

// appendNextMessage appends records to buf, up to a total of limit bytes. It returns the message
// and its number of records, which is 0 when none are left.
func (b *batch) appendNextMessage(buf []byte, limit int) ([]byte, int) {
	b.enc.reset(buf, limit, b.clock, b.self)
	n := 0
	for b.nextRange < len(b.ranges) {
		r := &b.ranges[b.nextRange]
		some := b.enc.appendGroups(b.recs, b.order[int(r.from)+b.encodedInRange:r.to], &b.groups[r.group])
		n += some
		b.encodedInRange += some
		if int(r.from)+b.encodedInRange < int(r.to) {
			break
		}
		b.nextRange, b.encodedInRange = b.nextRange+1, 0
	}
	return b.enc.buf, n
}

// commonClock returns the clock value that more than half of recs have (Boyer and Moore's
// majority vote). Without such a majority it returns that of some record.
func commonClock(recs []conntable.Record) uint64 {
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
