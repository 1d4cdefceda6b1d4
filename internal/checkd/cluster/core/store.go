package core

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"
)

// The kinds of records. Those below kindOrder refer to a configuration, stay within a
// group, and fill the first groupPages pages. The others go to all peers.
const (
	kindVerdict = 1 + iota
	kindLoad
	kindQuorum
	kindOrder
	kindNote
	kinds

	groupPages = pageCount / 2
)

// A record's standing counts before its serial. Only verdicts and loads are ever less than firm.
const (
	doubted  = iota // its holder has reason to think that it is out of date
	isolated        // a failure, found by a director without a group
	firm
)

// A record is one version of a shared value.
type record struct {
	Key
	standing uint8
	serial   uint64
	value    string
	since    time.Time // by this director's clock
}

// supersedes is a total order on the versions of a record.
func (r *record) supersedes(old *record) bool {
	return old == nil || cmp.Or(cmp.Compare(r.standing, old.standing), cmp.Compare(r.serial, old.serial), cmp.Compare(r.value, old.value)) > 0
}

func (r *record) append(b []byte, now time.Time) []byte {
	return RecordItem{Key: r.Key, Standing: r.standing, Serial: r.serial, Age: now.Sub(r.since), Value: r.value}.Append(b)
}

func (r *record) bucket() int {
	const buckets = groupPages * bucketsPerPage
	b := int(binary.BigEndian.Uint16(r.ID[:])) % buckets
	if r.Kind >= kindOrder {
		b += buckets
	}
	return b
}

func (r *record) page() int { return r.bucket() / bucketsPerPage }

// A store holds the records under a tree of checksums with two levels.
type store struct {
	records    map[Key]*record
	count      [kinds]int
	buckets    [pageCount * bucketsPerPage][]*record
	bucketSums [pageCount][bucketsPerPage]uint32
	pageSums   [pageCount]uint32
}

func (s *store) put(r record) {
	held := s.records[r.Key]
	if held == nil {
		held = new(record)
		s.records[r.Key] = held
		s.buckets[r.bucket()] = append(s.buckets[r.bucket()], held)
		s.count[r.Kind]++
	} else {
		s.toggle(held)
	}
	*held = r
	s.toggle(held)
}

func (s *store) remove(r *record) {
	s.toggle(r)
	delete(s.records, r.Key)
	s.buckets[r.bucket()] = slices.DeleteFunc(s.buckets[r.bucket()], func(other *record) bool { return other == r })
	s.count[r.Kind]--
}

// toggle adds a record to the sums, or takes it out again.
func (s *store) toggle(r *record) {
	sum := uint32(hash(r.append(make([]byte, 0, 2*maxTextSize), r.since)) >> 32)
	s.bucketSums[r.page()][r.bucket()%bucketsPerPage] ^= sum
	s.pageSums[r.page()] ^= sum
}

// global returns the records of a kind that goes to all peers.
func (s *store) global(kind uint8) (all []*record) {
	if s.count[kind] == 0 {
		return nil
	}
	for _, bucket := range s.buckets[groupPages*bucketsPerPage:] {
		for _, r := range bucket {
			if r.Kind == kind {
				all = append(all, r)
			}
		}
	}
	return all
}

func hash(b []byte) uint64 {
	sum := sha256.Sum256(b)
	return binary.BigEndian.Uint64(sum[:])
}

func keyOf(kind uint8, name string) Key {
	sum := sha256.Sum256([]byte(name))
	return Key{Kind: kind, ID: [16]byte(sum[:])}
}
