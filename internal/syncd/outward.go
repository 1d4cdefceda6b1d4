package syncd

import (
	"context"
	"slices"
	"sync"
	"time"

	"saru/conntable"
	"saru/syncproto/kernelsync"
)

// silentTimeout is used for entries that the kernel reports without a timeout (sync
// version 0).
const silentTimeout = time.Minute

// captureChunk is how many captured records are merged at once: one full kernel
// sync datagram.
const captureChunk = kernelsync.MaxRecords

// A capture holds the buffers for merging captured records.
type capture struct {
	mu    sync.Mutex
	recs  []conntable.Record
	batch conntable.Batch
}

// Captured merges a connection that the kernel reported. It does not retain c.
func (e *Engine) Captured(c *conntable.Connection) {
	one := [1]conntable.Connection{*c}
	e.CapturedAll(one[:])
}

// CapturedAll merges connections that the kernel reported, such as those of one
// datagram. It does not retain conns.
//
// The kernel reports a connection when a client's packet passes through it here,
// never because of an injection. So every report is a local update. If the entry
// has the sync flag, this director has taken the connection over.
func (e *Engine) CapturedAll(conns []conntable.Connection) {
	e.captured.Add(uint64(len(conns)))
	c := &e.capture
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(conns) > 0 {
		n := min(len(conns), captureChunk)
		c.recs = slices.Grow(c.recs[:0], n)
		v := e.clock.Shared()
		for i := range conns[:n] {
			if e.announces(&conns[i]) {
				c.recs = c.recs[:len(c.recs)+1]
				recordOf(&conns[i], v, &c.recs[len(c.recs)-1])
			}
		}
		e.hearAll(c)
		conns = conns[n:]
	}
}

// recordOf fills r with a deep copy of the kernel's report c, at version v.
func recordOf(c *conntable.Connection, v conntable.Version, r *conntable.Record) {
	r.Connection, r.Version, r.Remaining, r.Deleted = *c, v, c.Timeout, false
	r.Flags &= conntable.FlagBackupMask
	if r.Seq != nil {
		r.Seq = &conntable.SeqPair{In: c.Seq.In, Out: c.Seq.Out}
	}
	r.PEData = slices.Clone(c.PEData)
	keyCall(&r.Connection)
	if r.Timeout <= 0 {
		r.Timeout, r.Remaining = silentTimeout, silentTimeout
	}
}

// hearAll merges c's records as local updates, and queues them for the peers.
func (e *Engine) hearAll(c *capture) {
	results := e.table.HearAll(&c.batch, c.recs, e.newsFor(), heldFrom(e.entries()))
	for i := range results {
		switch res := &results[i]; res.Outcome {
		case conntable.Same, conntable.Stale:
			e.news(&c.recs[i])
			continue
		case conntable.Full:
			e.shed.Add(1)
		}
		e.merged(&c.recs[i], &results[i])
	}
	e.toPeers.offerAll(results)
	if e.toLegacy != nil {
		e.toLegacy.pushAll(results)
	}
}

// merged counts and traces the outcome of the local update r.
func (e *Engine) merged(r *conntable.Record, res *conntable.Result) {
	if res.Outcome == conntable.Extended {
		e.suppressed.Add(1)
	}
	if e.trace.on() {
		seen, what := *r, *res // so that r stays off the heap
		e.trace.merged(PathCaptured, &seen, &what)
	}
}

// retell announces r again. It reports false, and does nothing, if the entry has
// changed since it was read at version seen.
func (e *Engine) retell(seen conntable.Version, r *conntable.Record) bool {
	res := e.table.Retell(seen, r, e.newsFor())
	if res.Outcome == conntable.Stale {
		return false
	}
	e.merged(r, &res)
	e.queued(res)
	return true
}

// news merges a local update and queues it for the peers.
func (e *Engine) news(r *conntable.Record) {
	res := e.table.Apply(r, e.newsFor())
	if res.Outcome == conntable.Same || res.Outcome == conntable.Stale {
		// The shared version is not newer than the entry's, so take a fresh one.
		r.Version = e.clock.Next()
		res = e.table.Apply(r, e.newsFor())
	}
	e.merged(r, &res)
	e.queued(res)
}

// newsFor returns the queues that local updates go to.
func (e *Engine) newsFor() conntable.Queue {
	if e.toLegacy != nil {
		return conntable.ToPeers | conntable.ToLegacy
	}
	return conntable.ToPeers
}

// queued pushes a merged entry onto the queues that res names.
func (e *Engine) queued(res conntable.Result) {
	if res.Outcome == conntable.Full {
		e.shed.Add(1)
	}
	e.toPeers.offer(&res, res.Queued&conntable.ToPeers != 0)
	if res.Queued&conntable.ToKernel != 0 {
		e.toKernel.push(res.Ref)
	}
	if res.Queued&conntable.ToLegacy != 0 {
		e.toLegacy.push(res.Ref)
	}
}

// fewRefreshes is about one datagram of refreshes. Fewer than that are sent
// together with the urgent updates.
const fewRefreshes = 128

// flush announces queued updates to the peers. After an idle period it sends at
// once; otherwise it batches for flushWindow.
func (e *Engine) flush(ctx context.Context) error {
	var refs []conntable.Ref
	recs := make([]conntable.Record, 0, flushChunk)
	timer := time.NewTimer(0)
	defer timer.Stop()
	last := time.Time{}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-e.toPeers.Readable():
		}
		if rest := flushWindow - time.Since(last); rest > 0 && e.toPeers.size() < flushChunk {
			timer.Reset(rest)
			select {
			case <-ctx.Done():
				return nil
			case <-timer.C:
			}
		}
		refs = e.toPeers.swap(refs)
		e.clock.Turn()
		last = time.Now()
		// Send urgent updates separately, unless only a few refreshes follow.
		n := e.toPeers.firsts()
		if len(refs)-n < fewRefreshes {
			n = len(refs)
		}
		recs = e.sendNews(refs[:n], recs)
		recs = e.sendNews(refs[n:], recs)
		e.toPeers.finish(len(refs))
	}
}

func (e *Engine) sendNews(refs []conntable.Ref, recs []conntable.Record) []conntable.Record {
	for len(refs) > 0 {
		n := min(len(refs), flushChunk)
		recs = e.ours(e.table.TakeAll(refs[:n], conntable.ToPeers, recs[:0]))
		refs = refs[n:]
		if len(recs) > 0 {
			e.tellAndAsk(recs)
		}
	}
	return recs
}

// ours keeps the records that this node must announce: its own and those of legacy
// directors. A peer announces its newer version itself.
func (e *Engine) ours(recs []conntable.Record) []conntable.Record {
	n := 0
	for i := range recs {
		r := &recs[i]
		if r.Version.Node != e.self && r.Version.Node != conntable.LegacyNode {
			continue
		}
		if e.trace.on() {
			e.trace.told(PathSent, r)
		}
		if n != i {
			recs[n] = *r
		}
		n++
	}
	return recs[:n]
}

// recordOfEntry converts k to a record without a version.
func recordOfEntry(k *Entry) conntable.Record {
	r := conntable.Record{Connection: k.Connection, Remaining: k.Remaining}
	r.Timeout = max(r.Timeout, k.Remaining)
	keyCall(&r.Connection)
	if k.Synced {
		r.Flags |= conntable.FlagSync
	}
	return r
}

// take adds a kernel entry that the mirror lacks, and puts it on the queues q. Its
// version is older than that of any reported update.
func (e *Engine) take(k *Entry, q conntable.Queue) {
	if !e.announces(&k.Connection) {
		return
	}
	r := recordOfEntry(k)
	r.Version = conntable.IdleVersion(e.self, r.Timeout-r.Remaining)
	res := e.table.Apply(&r, q)
	if res.Outcome == conntable.Added {
		e.found.Add(1)
	}
	e.queued(res)
}

// Has reports whether the mirror knows the connection, alive or deleted.
func (e *Engine) Has(k conntable.Key) bool { return e.table.Lookup(k, new(conntable.Record)) }
