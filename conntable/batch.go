package conntable

import "time"

// A Batch merges many records at once, such as those of a datagram. In a table of
// millions each record causes several cache misses: its bucket, its entry, and the
// entries that a growing index moves. A Batch locks each shard once and prefetches
// these for all its records before merging. The reads are independent, so the
// processor overlaps them.
//
// The zero Batch is ready for use. It is not safe for concurrent use.
type Batch struct {
	hashes []uint64
	// order holds the indices of the records, stably sorted by shard.
	order []int32
	// keys holds the lookup keys of the current shard's records.
	keys []lookupKey
	// prefetchIDs is scratch space for prefetch. It holds first the buckets of the keys, then
	// the first entry of each bucket.
	prefetchIDs []uint32
	results     []Result
	// prefetchSink keeps the compiler from optimising the prefetches away.
	prefetchSink uint64
}

// ApplyAll is Apply for each of recs. Records of one key are merged in order. The
// results match recs by index, and are valid until b is used again.
func (t *Table) ApplyAll(b *Batch, recs []Record, q Queue) []Result {
	return t.applyAll(b, recs, q, 0)
}

// ApplyAllLocal is like ApplyAll, but uses ApplyLocal.
func (t *Table) ApplyAllLocal(b *Batch, recs []Record, q Queue, minTimeout time.Duration) []Result {
	return t.applyAll(b, recs, q, minTimeout)
}

func (t *Table) applyAll(b *Batch, recs []Record, q Queue, minTimeout time.Duration) []Result {
	from := b.groupByShard(recs)
	now := t.readClocks()
	for at := range t.shards {
		if own := b.order[from[at]:from[at+1]]; len(own) > 0 {
			b.applyInShard(t, int32(at), recs, own, q, minTimeout, &now)
		}
	}
	return b.results
}

// groupByShard hashes recs and groups them by shard. The records of shard n are
// b.order[from[n]:from[n+1]].
func (b *Batch) groupByShard(recs []Record) (from [shardCount + 1]int32) {
	if cap(b.hashes) < len(recs) {
		b.hashes, b.order = make([]uint64, len(recs)), make([]int32, len(recs))
		b.keys, b.prefetchIDs = make([]lookupKey, len(recs)), make([]uint32, len(recs))
		b.results = make([]Result, len(recs))
	}
	b.hashes, b.order = b.hashes[:len(recs)], b.order[:len(recs)]
	b.keys, b.prefetchIDs, b.results = b.keys[:len(recs)], b.prefetchIDs[:len(recs)], b.results[:len(recs)]
	var next [shardCount]int32
	for i := range recs {
		b.hashes[i] = keyHash(&recs[i].Key)
		next[shardOf(b.hashes[i])]++
	}
	at := int32(0)
	for n, count := range next {
		from[n], next[n] = at, at
		at += count
	}
	from[shardCount] = at
	for i, hash := range b.hashes {
		n := shardOf(hash)
		b.order[next[n]] = int32(i)
		next[n]++
	}
	return from
}

// applyInShard merges the records with the given indices, which all belong to one shard.
func (b *Batch) applyInShard(t *Table, shardIndex int32, recs []Record, indices []int32, q Queue, minTimeout time.Duration, now *clockReading) {
	s := &t.shards[shardIndex]
	s.mu.Lock()
	defer s.mu.Unlock()
	for n, i := range indices {
		b.keys[n] = s.lookupKeyOf(&recs[i].Key)
	}
	generation := s.services.generation
	if len(indices) > 1 {
		b.prefetch(s, len(indices))
	}
	for n, i := range indices {
		// A key contains its service's id, which an earlier record may have assigned or freed.
		if generation != s.services.generation {
			b.keys[n] = s.lookupKeyOf(&recs[i].Key)
		}
		b.results[i] = s.apply(t, shardIndex, b.hashes[i], &b.keys[n], &recs[i], q, minTimeout, now)
	}
}

// prefetch reads the memory that merging the first n of b.keys will need. It does not change
// the table. Its loops are short, so the processor can run far ahead.
func (b *Batch) prefetch(s *shard, n int) {
	x := &s.index
	places := b.prefetchIDs[:n]
	for i := range places {
		places[i] = x.bucketOf(b.keys[i].hash(s.seed))
	}
	misses := uint32(0)
	for i, at := range places {
		places[i] = *x.bucket(at)
	}
	for _, id := range places {
		if id != 0 {
			b.prefetchSink += s.entries.at(id).prefetch()
		} else {
			misses++
		}
	}
	// New entries make the index split these buckets.
	for at := x.buckets; at < min(x.buckets+bucketsPerEntry*misses, 2*x.roundSize); at++ {
		if id := *x.bucket(at - x.roundSize); id != 0 {
			b.prefetchSink += s.entries.at(id).prefetch()
		}
	}
}

// prefetch reads both ends of e, which may span two cache lines.
func (e *entry) prefetch() uint64 { return e.clock + uint64(e.bits) }

// TakeAll is Take for each of refs. It appends the records that Take yields to
// recs.
func (t *Table) TakeAll(refs []Ref, q Queue, recs []Record) []Record {
	now := t.elapsed()
	for len(refs) > 0 {
		n := 1
		for n < len(refs) && refs[n].shard == refs[0].shard {
			n++
		}
		recs = t.shards[refs[0].shard].takeAll(refs[:n], q, recs, now)
		refs = refs[n:]
	}
	return recs
}

func (s *shard) takeAll(refs []Ref, q Queue, recs []Record, now time.Duration) []Record {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, ref := range refs {
		var r *Record
		if len(recs) < cap(recs) {
			recs = recs[:len(recs)+1]
		} else {
			recs = append(recs, Record{})
		}
		if r = &recs[len(recs)-1]; !s.take(uint32(ref.slot), q, r, now) {
			recs = recs[:len(recs)-1]
		}
	}
	return recs
}
