package conntable

import (
	"fmt"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// oneShardKeys are keys of one shard, spread over a few services.
var oneShardKeys = func() (keys []Key) {
	for port := uint16(1); len(keys) < 12; port++ {
		k := testKey(int(port))
		k.Virtual = netip.AddrPortFrom(k.Virtual.Addr(), 80+port%4)
		if SliceOf(&k)%shardCount == 0 {
			keys = append(keys, k)
		}
	}
	return keys
}()

// A batch has the same results as single calls. That holds even if the table is full, so that
// evictions add and remove services in the middle of the batch.
func TestApplyAllEqualsApplyOfEachRecord(t *testing.T) {
	for name, c := range map[string]struct {
		keys  []Key
		limit int
	}{"room": {modelKeys, 1000}, "full": {oneShardKeys, 3}} {
		t.Run(name, func(t *testing.T) {
			checkInVirtualTime(t, func(t *rapid.T) error { return compareBatchWithSingleCalls(t, c.keys, c.limit) })
		})
	}
}

func compareBatchWithSingleCalls(t *rapid.T, keys []Key, limit int) error {
	one, many, clock := New(limit), New(limit), NewClock(1)
	for _, tab := range []*Table{one, many} {
		tab.RefuseLate(clock, time.Hour)
	}
	var b Batch
	for range rapid.IntRange(1, 20).Draw(t, "batches") {
		recs := make([]Record, rapid.IntRange(0, 20).Draw(t, "records"))
		for i := range recs {
			r := &recs[i]
			r.Connection = drawConnection(t)
			r.Key = rapid.SampledFrom(keys).Draw(t, "which")
			r.Timeout = time.Duration(rapid.SampledFrom([]int{10, 100, 900}).Draw(t, "timeout")) * time.Second
			r.Remaining, r.Deleted = r.Timeout, rapid.IntRange(0, 5).Draw(t, "deleted") == 0
			if r.Version = clock.Shared(); rapid.Bool().Draw(t, "own version") {
				r.Version = clock.Next()
			}
		}
		q := rapid.SampledFrom([]Queue{0, ToPeers, ToPeers | ToLegacy}).Draw(t, "queue")
		least := rapid.SampledFrom([]time.Duration{0, time.Minute}).Draw(t, "least")
		results := many.ApplyAllLocal(&b, recs, q, least)
		var refs []Ref
		for i := range recs {
			want := one.ApplyLocal(&recs[i], q, least)
			if !reflect.DeepEqual(results[i], want) {
				return fmt.Errorf("record %d: %+v, want %+v", i, results[i], want)
			}
			refs = append(refs, want.Ref)
		}
		if rapid.Bool().Draw(t, "take") {
			var want []Record
			for _, ref := range refs {
				var r Record
				if one.Take(ref, ToPeers, &r) {
					want = append(want, r)
				}
			}
			if got := many.TakeAll(refs, ToPeers, nil); len(got)+len(want) > 0 && !reflect.DeepEqual(got, want) {
				return fmt.Errorf("taken: %+v, want %+v", got, want)
			}
			clock.ResetShared()
		}
		time.Sleep(time.Duration(rapid.IntRange(0, 20_000).Draw(t, "ms")) * time.Millisecond)
		if a, b := one.Expire(), many.Expire(); a != b {
			return fmt.Errorf("%d and %d expired", a, b)
		}
	}
	h := clock.Now() + HorizonReach
	if digests(t, one, h) != digests(t, many, h) || !reflect.DeepEqual(contents(one), contents(many)) || one.Evictions() != many.Evictions() {
		return fmt.Errorf("the tables differ")
	}
	return nil
}
