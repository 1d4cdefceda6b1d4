package conntable

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"
)

// modelKeys are keys of every kind. They are few, so that draws often repeat a key.
var modelKeys = func() []Key {
	tcp := func(client, virtual string) Key {
		return Key{Client: netip.MustParseAddrPort(client), Virtual: netip.MustParseAddrPort(virtual), Protocol: 6}
	}
	keys := []Key{
		tcp("10.1.0.1:40000", "10.9.0.100:80"),
		tcp("10.1.0.1:40001", "10.9.0.100:80"),
		tcp("10.1.0.1:40000", "10.9.0.100:443"),
		tcp("10.1.0.1:40000", "10.9.0.101:80"),
		tcp("[::ffff:10.1.0.1]:40000", "10.9.0.100:80"),
		tcp("[2001:db8::1]:40000", "[2001:db8::100]:80"),
		tcp("[2001:db8::2]:40000", "[2001:db8::100]:80"),
		tcp("[::1]:1", "[::]:0"),
		// This key has no client address.
		{Virtual: netip.MustParseAddrPort("10.9.0.100:80"), Protocol: 17},
		{Client: netip.MustParseAddrPort("10.1.0.0:0"), Virtual: netip.MustParseAddrPort("0.0.0.5:0"), Template: true},
		{Client: netip.MustParseAddrPort("10.1.0.0:0"), Virtual: netip.MustParseAddrPort("10.9.0.100:80"), Protocol: 6, Template: true},
	}
	// Most keys are in one shard, so that they compete for room.
	for _, i := range keysInOneShard(12) {
		keys = append(keys, testKey(i))
	}
	for i, n := 0, 0; n < 6; i++ {
		k := tcp("[2001:db8::3]:1", "[2001:db8::100]:80")
		k.Client = netip.AddrPortFrom(k.Client.Addr(), uint16(i))
		if SliceOf(&k)%shardCount == 0 {
			keys = append(keys, k)
			n++
		}
	}
	return keys
}()

func drawConnection(t *rapid.T) Connection {
	c := Connection{
		Key:    rapid.SampledFrom(modelKeys).Draw(t, "key"),
		Dest:   netip.MustParseAddrPort(rapid.SampledFrom([]string{"10.0.0.1:80", "10.0.0.2:80", "[fd00::1]:80"}).Draw(t, "dest")),
		State:  rapid.SampledFrom([]uint16{0, 1, 5, 65535}).Draw(t, "state"),
		Flags:  rapid.SampledFrom([]uint32{0, FlagFwdGate, 1 << 31}).Draw(t, "flags"),
		FWMark: rapid.SampledFrom([]uint32{0, 5, 1<<32 - 1}).Draw(t, "fwmark"),
	}
	switch rapid.IntRange(0, 5).Draw(t, "extras") {
	case 0:
		c.Dest = netip.AddrPort{}
		c.Seq = &SeqPair{In: Seq{rapid.Uint32().Draw(t, "init"), 2, 3}}
	case 1:
		c.PEName, c.PEData = "sip", []byte(rapid.String().Draw(t, "call id"))
	}
	return c
}

// A model is a plain map that the Table must behave like.
type model struct {
	entries map[Key]*modelEntry
	limit   int
}

type modelEntry struct {
	rec      Record
	deadline time.Time
}

func (m *model) expire() int {
	n := 0
	for k, e := range m.entries {
		if !time.Now().Before(e.deadline) {
			delete(m.entries, k)
			n++
		}
	}
	return n
}

func (m *model) apply(r *Record) Outcome {
	e := m.entries[r.Key]
	switch {
	case e != nil && r.Version == e.rec.Version:
		return Same
	case e != nil && r.Version.Compare(e.rec.Version) < 0:
		return Stale
	case r.Version.Clock > MaxClock:
		return InvalidVersion
	case r.Remaining <= 0:
		return Late
	case e == nil && len(m.entries) >= m.limit:
		return Full
	}
	m.entries[r.Key] = &modelEntry{*r, time.Now().Add(r.Remaining)}
	if e == nil {
		return Added
	}
	return Updated
}

// compare reports how got differs from e, apart from the rounding of its deadline.
func (e *modelEntry) compare(got *Record) error {
	want := e.rec
	want.Remaining = time.Until(e.deadline)
	if d := want.Remaining - got.Remaining; d < 0 || d >= deadlineUnit {
		return fmt.Errorf("%v remain, want %v", got.Remaining, want.Remaining)
	}
	want.Remaining = got.Remaining
	if !reflect.DeepEqual(want, *got) {
		return fmt.Errorf("%+v, want %+v", *got, want)
	}
	return nil
}

func (m *model) compare(tab *Table) error {
	seen := map[Key]bool{}
	var err error
	tab.Each(func(r *Record) bool {
		e := m.entries[r.Key]
		switch {
		case e == nil:
			err = fmt.Errorf("%v is there", r.Key)
		case seen[r.Key]:
			err = fmt.Errorf("%v is there twice", r.Key)
		default:
			err = e.compare(r)
		}
		seen[r.Key] = true
		return err == nil
	})
	tombs := 0
	for k, e := range m.entries {
		if !seen[k] && err == nil {
			err = fmt.Errorf("%v is missing", k)
		}
		if e.rec.Deleted {
			tombs++
		}
	}
	if err == nil && (tab.Tombstones() != tombs || tab.Len() != len(m.entries)-tombs) {
		err = fmt.Errorf("%d connections and %d tombstones, want %d and %d", tab.Len(), tab.Tombstones(), len(m.entries)-tombs, tombs)
	}
	return err
}

// checkInVirtualTime checks a property in a synctest bubble. Errors and panics are passed out
// of the bubble, so that rapid sees them.
func checkInVirtualTime(t *testing.T, property func(t *rapid.T) error) {
	rapid.Check(t, func(rt *rapid.T) {
		var err error
		var undrawn any
		synctest.Test(t, func(*testing.T) {
			defer func() { undrawn = recover() }()
			err = property(rt)
		})
		if undrawn != nil {
			panic(undrawn)
		}
		if err != nil {
			rt.Fatal(err)
		}
	})
}

func TestTableMatchesMapModel(t *testing.T) {
	checkInVirtualTime(t, func(t *rapid.T) error {
		tab, m := New(1000), &model{entries: map[Key]*modelEntry{}, limit: 1000}
		serial := uint64(0)
		for range rapid.IntRange(1, 200).Draw(t, "steps") {
			switch rapid.IntRange(0, 9).Draw(t, "what") {
			default:
				serial++
				r := Record{Connection: drawConnection(t), Deleted: rapid.IntRange(0, 4).Draw(t, "deleted") == 0}
				r.Timeout = time.Duration(rapid.SampledFrom([]int{0, 1, 10, 120, 900, 3600, 31 * 86400}).Draw(t, "timeout")) * time.Second
				r.Remaining = r.Timeout * time.Duration(rapid.IntRange(0, 4).Draw(t, "quarters")) / 4
				back := rapid.Uint64Range(0, 30).Draw(t, "back") * 1e6
				r.Version = Version{uint64(time.Now().UnixMicro()) - back + serial, NodeID(rapid.IntRange(1, 3).Draw(t, "node"))}
				if rapid.IntRange(0, 20).Draw(t, "absurd") == 0 {
					r.Version.Clock |= 1 << 62
				}
				if got, want := tab.Apply(&r, 0).Outcome, m.apply(&r); got != want {
					return fmt.Errorf("%+v: %v, want %v", r, got, want)
				}
			case 7:
				k := rapid.SampledFrom(modelKeys).Draw(t, "key")
				var r Record
				e := m.entries[k]
				if got := tab.Lookup(k, &r); got != (e != nil) {
					return fmt.Errorf("%v is there: %v, want %v", k, got, !got)
				} else if got {
					if err := e.compare(&r); err != nil {
						return err
					}
				}
			case 8:
				time.Sleep(time.Duration(rapid.SampledFrom([]int{1, 10, 120, 900, 5000, 32 * 86400}).Draw(t, "seconds")) * time.Second)
				if got, want := tab.Expire(), m.expire(); got != want {
					return fmt.Errorf("%d expired, want %d", got, want)
				}
			case 9:
				if err := m.compare(tab); err != nil {
					return err
				}
			}
		}
		if err := m.compare(tab); err != nil {
			return err
		}
		time.Sleep(64 * 86400 * time.Second)
		tab.Expire()
		for i := range tab.shards {
			if err := tab.shards[i].checkEmpty(); err != nil {
				return err
			}
		}
		return nil
	})
}

// checkEmpty returns an error if the shard still holds anything of its dropped entries.
func (s *shard) checkEmpty() error {
	held := s.index.entryCount > 0 || countReferenced(&s.services)+countReferenced(&s.dests)+countReferenced(&s.attrs)+len(s.extraFieldsByID) > 0
	for i := range s.wheels {
		held = held || s.wheels[i].earliestEntry() != 0
	}
	free := uint32(0)
	for id := s.firstFreeID; id != 0; id = s.entries.at(id).chainNext {
		free++
	}
	addrs := uint32(0)
	for id := s.ipv6Clients.firstFreeID; id != 0; id = binary.NativeEndian.Uint32(s.ipv6Clients.arena.at(id)[:]) {
		addrs++
	}
	if held || free != s.entries.highestID || addrs != s.ipv6Clients.arena.highestID {
		return fmt.Errorf("an empty shard holds %+v; %d of %d entries and %d of %d addresses free",
			s.index, free, s.entries.highestID, addrs, s.ipv6Clients.arena.highestID)
	}
	return nil
}

// countReferenced returns how many values have a reference.
func countReferenced[T internable](in *internTable[T]) int {
	n := 0
	for i := range in.values {
		if in.values[i].refCount > 0 {
			n++
		}
	}
	return n
}
