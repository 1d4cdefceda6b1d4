package engine

import (
	"encoding/binary"
	"slices"
	"time"

	"saru/conntable"
	"saru/ipvs/usersync"
)

// eventBatchSize gives each shard of the mirror enough records to overlap their cache misses.
const eventBatchSize = 256

// An eventBatch gathers events while the window is open, to merge them at once. It has at most one
// of each key, so their order does not matter.
type eventBatch struct {
	// Only the refreshes may be suppressed.
	changes, refreshes []conntable.Record
	// clientBits has a bit for a hash of each record's client.
	clientBits [1 << 10]uint64
	buffers    conntable.Batch
}

func (b *eventBatch) locateClientBit(k *conntable.Key) (word *uint64, bit uint64) {
	addr := k.Client.Addr().As16()
	hash := (binary.BigEndian.Uint64(addr[8:])<<16 | uint64(k.Client.Port())) * 0x9e3779b97f4a7c15 >> 48
	return &b.clientBits[hash/64], 1 << (hash % 64)
}

// addToBatchLocked adds the event k with version v.
func (e *Engine) addToBatchLocked(k *usersync.Record, v conntable.Version) {
	b := &e.window.batch
	recs := &b.changes
	if k.Kind == usersync.KindUpdate {
		recs = &b.refreshes
	}
	word, bit := b.locateClientBit(&k.Key)
	if *word&bit != 0 || len(*recs) == eventBatchSize {
		e.mergeBatchLocked()
	}
	*word |= bit
	n := len(*recs)
	*recs = slices.Grow(*recs, 1)[:n+1]
	e.fillRecordFromEvent(k, v, &(*recs)[n])
}

// mergeBatchIfItHasLocked brings the mirror's entry of k up to date.
func (e *Engine) mergeBatchIfItHasLocked(k *conntable.Key) {
	if word, bit := e.window.batch.locateClientBit(k); *word&bit != 0 {
		e.mergeBatchLocked()
	}
}

func (e *Engine) mergeBatchLocked() {
	b := &e.window.batch
	if len(b.changes)+len(b.refreshes) == 0 {
		return
	}
	e.mergeEventRecordsLocked(b.changes, 0)
	e.mergeEventRecordsLocked(b.refreshes, minSuppressedTimeout(e.mirrorSize()))
	b.changes = b.changes[:0]
	b.refreshes = b.refreshes[:0]
	clear(b.clientBits[:])
}

func (e *Engine) mergeEventRecordsLocked(recs []conntable.Record, minSuppressed time.Duration) {
	if len(recs) == 0 {
		return
	}
	results := e.mirror.ApplyAllLocal(&e.window.batch.buffers, recs, e.localUpdateQueues(), minSuppressed)
	for i := range results {
		if results[i].Outcome == conntable.Same {
			e.mergeEventRecord(&e.window.clock.moment, &recs[i], minSuppressed)
		} else {
			e.countAndTraceLocalUpdate(&recs[i], &results[i])
		}
	}
	e.enqueueLocalUpdates(results)
}
