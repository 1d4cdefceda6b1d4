package conntable

const (
	bucketSegmentBits = 10
	bucketsPerSegment = 1 << bucketSegmentBits

	// bucketsPerEntry is the number of buckets per entry. Each costs 4 bytes. Fewer make
	// chains longer, and each step along a chain is a cache miss.
	bucketsPerEntry = 2
)

// A hashIndex is a hash table of entries, chained through entry.chainNext. It grows by linear
// hashing (W. Litwin, "Linear Hashing", 1980): an insertion splits buckets until there are
// bucketsPerEntry for each entry. So it never rehashes everything at once, and never needs two
// tables.
type hashIndex struct {
	bucketSegments []*[bucketsPerSegment]uint32
	// bucketCount is at least 1.
	bucketCount uint32
	// bucketsAtRoundStart is the highest power of two that is not above bucketCount. A round
	// of linear hashing splits each of these buckets once.
	bucketsAtRoundStart uint32
	entryCount          uint32
}

func (i *hashIndex) init() {
	i.bucketSegments = append(i.bucketSegments, new([bucketsPerSegment]uint32))
	i.bucketCount, i.bucketsAtRoundStart = 1, 1
}

// chainHeadOf returns the head of the chain in which an entry of this hash belongs.
func (i *hashIndex) chainHeadOf(hash uint64) *uint32 { return i.bucketAt(i.bucketOf(hash)) }

func (i *hashIndex) bucketAt(b uint32) *uint32 {
	segment := i.bucketSegments[b>>bucketSegmentBits]
	// This check saves a cache miss, as that of arena.at does.
	if segment == nil {
		panic("conntable: a segment of the index is missing")
	}
	return &segment[b&(bucketsPerSegment-1)]
}

// bucketOf returns the number of the bucket for hash. The buckets below
// bucketCount-bucketsAtRoundStart have already been split by one more bit of the hash in this
// round; the others have not.
func (i *hashIndex) bucketOf(hash uint64) uint32 {
	b := uint32(hash) & (2*i.bucketsAtRoundStart - 1)
	if b >= i.bucketCount {
		b -= i.bucketsAtRoundStart
	}
	return b
}

// addToIndex adds e, which has this id, to the index.
func (s *shard) addToIndex(e *entry, id uint32, hash uint64) {
	x := &s.index
	x.entryCount++
	for x.bucketCount < bucketsPerEntry*x.entryCount {
		s.splitBucket()
	}
	head := x.chainHeadOf(hash)
	e.chainNext = *head
	*head = id
}

// removeFromIndex takes entry id out of the index.
func (s *shard) removeFromIndex(id uint32, hash uint64) {
	link := s.index.chainHeadOf(hash)
	for *link != id {
		link = &s.entries.at(*link).chainNext
	}
	*link = s.entries.at(id).chainNext
	s.index.entryCount--
}

// splitBucket adds a bucket, and divides one existing chain between the old bucket and
// the new.
func (s *shard) splitBucket() {
	x := &s.index
	if int(x.bucketCount>>bucketSegmentBits) == len(x.bucketSegments) {
		x.bucketSegments = append(x.bucketSegments, new([bucketsPerSegment]uint32))
	}
	added := x.bucketCount
	from := x.bucketAt(added - x.bucketsAtRoundStart)
	x.bucketCount++
	if x.bucketCount == 2*x.bucketsAtRoundStart {
		x.bucketsAtRoundStart = x.bucketCount
	}
	to := x.bucketAt(added)
	for link := from; *link != 0; {
		id := *link
		e := s.entries.at(id)
		if x.bucketOf(s.entryHash(e)) != added {
			link = &e.chainNext
			continue
		}
		*link = e.chainNext
		e.chainNext = *to
		*to = id
	}
}
