package conntable

import (
	"slices"
	"time"
)

// A Batch merges many records at once, such as those of a datagram. In a table of
// millions each record causes several cache misses: its bucket, its entry, and the
// entries that a growing index moves. A Batch locks each shard once and prefetches
// these for all its records before merging. The reads are independent, so the
// processor overlaps them.
//
// The zero Batch is ready for use. It is not safe for concurrent use.
type Batch struct {
	keyHashes []uint64
	// indicesByShard holds the indices of the batch's records, sorted by shard. Within a shard
	// they keep their order.
	indicesByShard []int32
	// lookupKeys holds the lookup keys of the current shard's records.
	lookupKeys []lookupKey
	// searches is scratch space for prefetchEntries.
	searches []chainSearch
	results  []Result
	// prefetchSink keeps the compiler from optimising the prefetches away.
	prefetchSink uint64
}

// ApplyAll merges each of recs into the table, as Apply does. Records of one key are merged in
// order. The results match recs by index, and are valid until b is used again.
func (t *Table) ApplyAll(b *Batch, recs []Record, q Queue) []Result {
	return t.applyAll(b, recs, merge{queues: q})
}

// ApplyAllExcept is like ApplyAll, but leaves alone the connections whose newest record is from
// node. Their records have Result.Withheld set. So a caller can examine the few records that
// may conflict with its own, without looking up all others.
func (t *Table) ApplyAllExcept(b *Batch, recs []Record, q Queue, node NodeID) []Result {
	return t.applyAll(b, recs, merge{queues: q, exceptNode: node})
}

// ApplyAllLocal is like ApplyAll, for updates that happened on this director. It merges each
// record as ApplyLocal does, and so suppresses needless refreshes.
func (t *Table) ApplyAllLocal(b *Batch, recs []Record, q Queue, minTimeout time.Duration) []Result {
	return t.applyAll(b, recs, merge{queues: q, minTimeout: minTimeout})
}

func (t *Table) applyAll(b *Batch, recs []Record, m merge) []Result {
	from := b.groupByShard(recs)
	clear(b.results)
	now := t.Now()
	m.now = &now
	for at := range t.shards {
		if own := b.indicesByShard[from[at]:from[at+1]]; len(own) > 0 {
			b.applyInShard(t, int32(at), recs, own, &m)
		}
	}
	return b.results
}

// groupByShard hashes recs and groups them by shard. The records of shard n are
// b.indicesByShard[from[n]:from[n+1]].
func (b *Batch) groupByShard(recs []Record) (from [shardCount + 1]int32) {
	if cap(b.keyHashes) < len(recs) {
		b.keyHashes, b.indicesByShard = make([]uint64, len(recs)), make([]int32, len(recs))
		b.lookupKeys, b.searches = make([]lookupKey, len(recs)), make([]chainSearch, (1+bucketsPerEntry)*len(recs))
		b.results = make([]Result, len(recs))
	}
	b.keyHashes, b.indicesByShard = b.keyHashes[:len(recs)], b.indicesByShard[:len(recs)]
	b.lookupKeys = b.lookupKeys[:len(recs)]
	b.results = b.results[:len(recs)]
	var next [shardCount]int32
	for i := range recs {
		b.keyHashes[i] = keyHash(&recs[i].Key)
		next[shardOf(b.keyHashes[i])]++
	}
	at := int32(0)
	for n, count := range next {
		from[n], next[n] = at, at
		at += count
	}
	from[shardCount] = at
	for i, hash := range b.keyHashes {
		n := shardOf(hash)
		b.indicesByShard[next[n]] = int32(i)
		next[n]++
	}
	return from
}

// applyInShard merges the records with the given indices, which all belong to one shard.
func (b *Batch) applyInShard(t *Table, shardIndex int32, recs []Record, indices []int32, m *merge) {
	s := &t.shards[shardIndex]
	s.mu.Lock()
	defer s.mu.Unlock()
	for n, i := range indices {
		s.setLookupKey(&b.lookupKeys[n], &recs[i].Key)
	}
	generation := s.services.generation
	if len(indices) > 1 {
		b.prefetchEntries(s, len(indices))
	}
	for n, i := range indices {
		// A lookup key contains the id of its interned service. An earlier record of this
		// batch may have added or freed a service, so the key must be computed again.
		if generation != s.services.generation {
			s.setLookupKey(&b.lookupKeys[n], &recs[i].Key)
		}
		s.applyRecord(t, shardIndex, b.keyHashes[i], &b.lookupKeys[n], &recs[i], m, &b.results[i])
	}
}

// prefetchEntries loads into the processor's cache the buckets and entries that the first n of
// b.lookupKeys lead to. It does not change the table. Its loops are short, so the processor
// can run far ahead.
func (b *Batch) prefetchEntries(s *shard, n int) {
	x := &s.index
	searches := b.searches[:n]
	for i := range searches {
		k := &b.lookupKeys[i]
		searches[i] = chainSearch{x.bucketOf(k.indexHash), uint32(k.clientPort)}
	}
	for i := range searches {
		searches[i].next = *x.bucketAt(searches[i].next)
	}
	searches = dropFinished(searches)
	// While the table grows beyond its earlier peak, each new entry makes the hash index split
	// some buckets. An empty bucket shows that the batch has new entries.
	if len(searches) < n {
		for at := x.bucketCount; at < min(bucketsPerEntry*(x.entryCount+uint32(n)), 2*x.bucketsAtRoundStart); at++ {
			searches = append(searches, chainSearch{next: *x.bucketAt(at - x.bucketsAtRoundStart)})
		}
		searches = dropFinished(searches)
	}
	// Each turn goes one step along all chains.
	for ; len(searches) > 0; searches = dropFinished(searches) {
		for i, search := range searches {
			e := s.entries.at(search.next)
			b.prefetchSink += e.prefetch()
			// The product is 0 if the ports are equal, and needs no branch.
			searches[i].next = e.chainNext * min(search.clientPort^uint32(e.clientPort), 1)
		}
	}
}

// A chainSearch follows a chain of the hash index up to the first entry with clientPort, which is
// nearly always the wanted one.
type chainSearch struct {
	// next is first the number of the bucket, then the id of an entry, and 0 at the end.
	next       uint32
	clientPort uint32
}

// dropFinished has no branch that depends on the values. The processor could not predict one.
func dropFinished(searches []chainSearch) []chainSearch {
	n := uint32(0)
	for _, search := range searches {
		searches[n] = search
		n += min(search.next, 1)
	}
	return searches[:n]
}

// prefetch loads e into the processor's cache by reading its first and one of its last fields,
// since e may span two cache lines. The result has no meaning.
func (e *entry) prefetch() uint64 { return e.versionClock + uint64(e.flagBits) }

// TakeAll takes the entries at refs off queue q, as Take does, and appends their records to
// recs. It skips entries that are gone, expired or not on q.
func (t *Table) TakeAll(refs []Ref, q Queue, recs []Record) []Record {
	now, n := t.age(), len(recs)
	recs = slices.Grow(recs, len(refs))[:n+len(refs)]
	for _, ref := range refs {
		// Consecutive entries are seldom in one shard, so each is locked by itself.
		s := &t.shards[ref.shard]
		s.mu.Lock()
		if s.dequeueRecord(uint32(ref.entryID), q, &recs[n], now) {
			n++
		}
		s.mu.Unlock()
	}
	return recs[:n]
}
