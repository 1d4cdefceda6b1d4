package core

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"
)

// These are the kinds of records. Those below kindOrder refer to a configuration, go only to
// the peers that have the same one, and fill the first configScopedPageCount pages of the store. The
// others go to all peers.
const (
	kindVerdict = 1 + iota
	kindLoad
	kindQuorum
	kindOrder
	kindNote
	recordKindCount

	configScopedPageCount = storePageCount / 2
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
	// writtenAt is when the value was written, by this director's clock.
	writtenAt time.Time
}

// supersedes reports whether r replaces old. It is a total order on the versions of a record.
func (r *record) supersedes(old *record) bool {
	return old == nil || cmp.Or(cmp.Compare(r.precedence, old.precedence), cmp.Compare(r.serial, old.serial), cmp.Compare(r.value, old.value)) > 0
}

func (r *record) appendItem(b []byte, now time.Time) []byte {
	return RecordItem{Key: r.Key, Standing: r.precedence, Serial: r.serial, Age: now.Sub(r.writtenAt), Value: r.value}.Append(b)
}

func (r *record) bucketIndex() int {
	const buckets = configScopedPageCount * bucketsPerPage
	b := int(binary.BigEndian.Uint16(r.ID[:])) % buckets
	if r.Kind >= kindOrder {
		b += buckets
	}
	return b
}

func (r *record) pageIndex() int { return r.bucketIndex() / bucketsPerPage }

// A recordStore holds the records under a tree of checksums with two levels: pages, and the buckets
// of each page.
type recordStore struct {
	records         map[Key]*record
	countByKind     [recordKindCount]int
	buckets         [storePageCount * bucketsPerPage][]*record
	bucketChecksums [storePageCount][bucketsPerPage]uint32
	pageChecksums   [storePageCount]uint32
}

func (s *recordStore) put(r record) {
	held := s.records[r.Key]
	if held == nil {
		held = new(record)
		s.records[r.Key] = held
		s.buckets[r.bucketIndex()] = append(s.buckets[r.bucketIndex()], held)
		s.countByKind[r.Kind]++
	} else {
		s.toggleChecksums(held)
	}
	*held = r
	s.toggleChecksums(held)
}

func (s *recordStore) remove(r *record) {
	s.toggleChecksums(r)
	delete(s.records, r.Key)
	s.buckets[r.bucketIndex()] = slices.DeleteFunc(s.buckets[r.bucketIndex()], func(other *record) bool { return other == r })
	s.countByKind[r.Kind]--
}

// toggleChecksums adds a record to the checksums, or takes it out again.
func (s *recordStore) toggleChecksums(r *record) {
	sum := uint32(hash64(r.appendItem(make([]byte, 0, 2*maxTextSize), r.writtenAt)) >> 32)
	s.bucketChecksums[r.pageIndex()][r.bucketIndex()%bucketsPerPage] ^= sum
	s.pageChecksums[r.pageIndex()] ^= sum
}

// clusterWideRecords returns the records of a kind that goes to all peers.
func (s *recordStore) clusterWideRecords(kind uint8) (all []*record) {
	if s.countByKind[kind] == 0 {
		return nil
	}
	for _, bucket := range s.buckets[configScopedPageCount*bucketsPerPage:] {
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
