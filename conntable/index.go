package conntable

const (
	headsBits = 10
	headsLen  = 1 << headsBits

	// bucketsPerEntry is the number of buckets per entry. Each costs 4 bytes. Fewer make
	// chains longer, and each step along a chain is a cache miss.
	bucketsPerEntry = 2
)

// An index is a hash table of entries, chained through entry.chainNext. It grows by
// linear hashing (W. Litwin, "Linear Hashing", 1980): an insertion splits chains
// until there are spread buckets per entry. So it never rehashes everything at
// once, and never needs two tables.
type index struct {
	heads []*[headsLen]uint32
	// buckets is the number of buckets, at least 1.
	buckets uint32
	// roundSize is the highest power of two that is not above buckets.
	roundSize uint32
	// size is the number of entries.
	size uint32
}

func (x *index) init() {
	x.heads = append(x.heads, new([headsLen]uint32))
	x.buckets, x.roundSize = 1, 1
}

// head returns the head of the chain in which an entry of this hash belongs.
func (x *index) head(hash uint64) *uint32 { return x.bucket(x.bucketOf(hash)) }

func (x *index) bucket(b uint32) *uint32 { return &x.heads[b>>headsBits][b&(headsLen-1)] }

// bucketOf returns the bucket of hash. The buckets below buckets-roundSize have already been
// split by one more bit of the hash in this round; the others have not.
func (x *index) bucketOf(hash uint64) uint32 {
	b := uint32(hash) & (2*x.roundSize - 1)
	if b >= x.buckets {
		b -= x.roundSize
	}
	return b
}

// addToIndex adds entry id to the index.
func (s *shard) addToIndex(id uint32, hash uint64) {
	x := &s.index
	x.size++
	for x.buckets < bucketsPerEntry*x.size {
		s.splitBucket()
	}
	head := x.head(hash)
	s.entries.at(id).chainNext = *head
	*head = id
}

// removeFromIndex takes entry id out of the index.
func (s *shard) removeFromIndex(id uint32, hash uint64) {
	link := s.index.head(hash)
	for *link != id {
		link = &s.entries.at(*link).chainNext
	}
	*link = s.entries.at(id).chainNext
	s.index.size--
}

// splitBucket adds a bucket, and divides one existing chain between the old bucket and
// the new.
func (s *shard) splitBucket() {
	x := &s.index
	if int(x.buckets>>headsBits) == len(x.heads) {
		x.heads = append(x.heads, new([headsLen]uint32))
	}
	added := x.buckets
	from := x.bucket(added - x.roundSize)
	x.buckets++
	if x.buckets == 2*x.roundSize {
		x.roundSize = x.buckets
	}
	to := x.bucket(added)
	for link := from; *link != 0; {
		id := *link
		e := s.entries.at(id)
		if x.bucketOf(s.entryHash(e)) != added {
			link = &e.chainNext
			continue
		}
		*link, e.chainNext, *to = e.chainNext, *to, id
	}
}
