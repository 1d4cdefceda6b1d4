package core

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"
)

// These are the kinds of records. Those below kindOrder refer to a configuration, go only to
// the peers that have the same one, and fill the first groupPages pages of the store. The
// others go to all peers.
const (
	kindVerdict = 1 + iota
	kindLoad
	kindQuorum
	kindOrder
	kindNote
	kindCount

	groupPages = pageCount / 2
)

// When two versions of a record are compared, their precedence counts before their serial.
// Only verdicts and loads ever have less than precedenceNormal.
const (
	// precedenceStale marks a version that its director has reason to think out of date.
	precedenceStale = iota
	// precedenceIsolated marks a failure that a director found while it heard no peer with its
	// configuration.
	precedenceIsolated
	precedenceNormal
)

// A record is one version of a shared value.
type record struct {
	Key
	precedence uint8
	serial     uint64
	value      string
	// since is when the value was written, by this director's clock.
	since time.Time
}

// supersedes reports whether r replaces old. It is a total order on the versions of a record.
func (r *record) supersedes(old *record) bool {
	return old == nil || cmp.Or(cmp.Compare(r.precedence, old.precedence), cmp.Compare(r.serial, old.serial), cmp.Compare(r.value, old.value)) > 0
}

func (r *record) appendItem(b []byte, now time.Time) []byte {
	return RecordItem{Key: r.Key, Standing: r.precedence, Serial: r.serial, Age: now.Sub(r.since), Value: r.value}.Append(b)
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

// A store holds the records under a tree of checksums with two levels: pages, and the buckets
// of each page.
type store struct {
	records     map[Key]*record
	countByKind [kindCount]int
	buckets     [pageCount * bucketsPerPage][]*record
	bucketSums  [pageCount][bucketsPerPage]uint32
	pageSums    [pageCount]uint32
}

func (s *store) put(r record) {
	held := s.records[r.Key]
	if held == nil {
		held = new(record)
		s.records[r.Key] = held
		s.buckets[r.bucket()] = append(s.buckets[r.bucket()], held)
		s.countByKind[r.Kind]++
	} else {
		s.toggleChecksums(held)
	}
	*held = r
	s.toggleChecksums(held)
}

func (s *store) remove(r *record) {
	s.toggleChecksums(r)
	delete(s.records, r.Key)
	s.buckets[r.bucket()] = slices.DeleteFunc(s.buckets[r.bucket()], func(other *record) bool { return other == r })
	s.countByKind[r.Kind]--
}

// toggleChecksums adds a record to the checksums, or takes it out again.
func (s *store) toggleChecksums(r *record) {
	sum := uint32(hash64(r.appendItem(make([]byte, 0, 2*maxTextSize), r.since)) >> 32)
	s.bucketSums[r.page()][r.bucket()%bucketsPerPage] ^= sum
	s.pageSums[r.page()] ^= sum
}

// clusterWideRecords returns the records of a kind that goes to all peers.
func (s *store) clusterWideRecords(kind uint8) (all []*record) {
	if s.countByKind[kind] == 0 {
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

func hash64(b []byte) uint64 {
	sum := sha256.Sum256(b)
	return binary.BigEndian.Uint64(sum[:])
}

func recordKey(kind uint8, name string) Key {
	sum := sha256.Sum256([]byte(name))
	return Key{Kind: kind, ID: [16]byte(sum[:])}
}
