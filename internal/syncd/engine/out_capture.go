package engine

import (
	"slices"
	"sync"
	"time"

	"saru/conntable"
	"saru/internal/syncd/source"
	"saru/syncproto/kernelsync"
)

// fallbackEntryTimeout is used for entries that the kernel reports without a timeout (sync
// version 0).
const fallbackEntryTimeout = time.Minute

// captureBatchSize is how many captured records are merged at once: one full kernel
// sync datagram.
const captureBatchSize = kernelsync.MaxRecords

// A captureBuffer holds the buffers for merging captured records.
type captureBuffer struct {
	mu    sync.Mutex
	recs  []conntable.Record
	batch conntable.Batch
}

// HandleCaptured merges a connection that the kernel reported. It does not retain c.
func (e *Engine) HandleCaptured(c *conntable.Connection) {
	one := [1]conntable.Connection{*c}
	e.HandleCapturedBatch(one[:])
}

// HandleCapturedBatch merges connections that the kernel reported, such as those of one
// datagram. It does not retain conns.
//
// The kernel reports a connection when a client's packet passes through it here,
// never because of an injection. So every report is a local update. If the entry
// has the sync flag, this director has taken the connection over.
func (e *Engine) HandleCapturedBatch(conns []conntable.Connection) {
	e.recordsCaptured.Add(uint64(len(conns)))
	c := &e.captureBuf
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(conns) > 0 {
		n := min(len(conns), captureBatchSize)
		c.recs = slices.Grow(c.recs[:0], n)
		v := e.clock.Shared()
		for i := range conns[:n] {
			if e.shouldAnnounce(&conns[i]) {
				c.recs = c.recs[:len(c.recs)+1]
				e.fillRecord(&conns[i], v, &c.recs[len(c.recs)-1])
			}
		}
		e.mergeCaptured(c)
		conns = conns[n:]
	}
}

// fillRecord fills r with a deep copy of the kernel's report c, at version v.
func (e *Engine) fillRecord(c *conntable.Connection, v conntable.Version, r *conntable.Record) {
	r.Connection = *c
	r.Version = v
	r.Remaining = c.Timeout
	r.Deleted = false
	r.Flags = toMirrorFlags(c.Flags)
	if r.Seq != nil {
		r.Seq = &conntable.SeqPair{In: c.Seq.In, Out: c.Seq.Out}
	}
	r.PEData = slices.Clone(c.PEData)
	e.translations.readSource(&r.Connection)
	source.ToMirrorForm(&r.Connection)
	if r.Timeout <= 0 {
		r.Timeout, r.Remaining = fallbackEntryTimeout, fallbackEntryTimeout
	}
}

// mergeCaptured merges c's records as local updates, and queues them for the peers.
func (e *Engine) mergeCaptured(c *captureBuffer) {
	results := e.mirror.ApplyAllLocal(&c.batch, c.recs, e.localUpdateQueues(), minSuppressedTimeout(e.mirrorSize()))
	for i := range results {
		switch res := &results[i]; res.Outcome {
		case conntable.Same, conntable.Stale:
			e.mergeLocalUpdate(&c.recs[i])
			continue
		case conntable.Added:
			if !c.recs[i].Template {
				e.window.newConns.Add(1)
			}
		}
		e.countAndTraceLocalUpdate(&c.recs[i], &results[i])
	}
	e.enqueueLocalUpdates(results)
}

// mergeLocalUpdate merges a local update and queues it for the peers.
func (e *Engine) mergeLocalUpdate(r *conntable.Record) {
	res := e.mirror.Apply(r, e.localUpdateQueues())
	if res.Outcome == conntable.Same || res.Outcome == conntable.Stale {
		// The shared version is not newer than the entry's, so take a fresh one.
		r.Version = e.clock.Next()
		res = e.mirror.Apply(r, e.localUpdateQueues())
	}
	e.countAndTraceLocalUpdate(r, &res)
	e.enqueue(res)
}

// HasEntry reports whether the mirror knows the connection, alive or deleted.
func (e *Engine) HasEntry(k conntable.Key) bool { return e.mirror.Lookup(k, new(conntable.Record)) }
