package syncd

import (
	"context"
	"time"

	"saru/conntable"
	"saru/internal/task"
)

// refreshSlack is how much later than the kernel's a peer's deadline must be to
// justify an injection.
const refreshSlack = 15 * time.Second

// A delivery holds the buffers for merging peers' records.
type delivery struct{ batch conntable.Batch }

// deliver merges a peer's records and queues them for the kernel. Most are merged
// as a batch; special cases go to deliverOne.
func (e *Engine) deliver(recs []conntable.Record) {
	served := e.owner.Shares(time.Now()) > 0
	found := e.found.Load() > 0 && e.sure.Load() == 0
	var old conntable.Record
	n := 0
	for i := range recs {
		r := &recs[i]
		switch {
		case !e.wants(&r.Connection):
		case r.Template || r.Version.Node == e.self || served && e.servedHere(r) || found && e.kernelWentOn(r, &old):
			e.deliverOne(r)
		default:
			if n != i {
				recs[n] = *r
			}
			n++
		}
	}
	d := e.deliveries.Get().(*delivery)
	defer e.deliveries.Put(d)
	e.mergeAll(d, recs[:n])
}

func (e *Engine) mergeAll(d *delivery, recs []conntable.Record) {
	results := e.table.ApplyAll(&d.batch, recs, conntable.ToKernel)
	var outcomes [conntable.Outcomes]uint64
	for i := range results {
		r, res := &recs[i], &results[i]
		outcomes[res.Outcome]++
		if e.trace.on() {
			e.trace.merged(PathReceived, r, res)
		}
		if res.Outcome == conntable.Ended {
			e.tellEnd(r, res.Prev.Version)
		}
		e.noteMove(r, res)
		if e.nothingNew(r, res) {
			*res = conntable.Result{Outcome: conntable.Same}
		}
	}
	for o, n := range outcomes {
		if n > 0 {
			e.outcomes[o].Add(n)
		}
	}
	e.toKernel.offerAll(results)
}

// nothingNew reports whether the kernel already has the state of r, which was just
// merged and queued. If so, it takes r off the kernel's queue.
func (e *Engine) nothingNew(r *conntable.Record, res *conntable.Result) bool {
	if res.Queued&conntable.ToKernel == 0 || res.Outcome != conntable.Updated || !e.kernelKnows(r, &res.Prev) {
		return false
	}
	var taken conntable.Record
	if e.table.Take(res.Ref, conntable.ToKernel, &taken) && taken.Version != r.Version {
		e.tellKernel(&taken.Key) // a newer record was merged meanwhile
	}
	return true
}

// tellKernel queues the entry of k for injection. It reports false if the entry is
// already queued or does not exist.
func (e *Engine) tellKernel(k *conntable.Key) bool {
	ref, queued := e.table.Queue(*k, conntable.ToKernel)
	if queued == 0 {
		return false
	}
	e.toKernel.push(ref)
	return true
}

// deliverOne merges a record that needs extra checks: a template, a record of our
// own that came back, or one that may conflict with the local kernel.
func (e *Engine) deliverOne(r *conntable.Record) {
	if r.Version.Node == e.self && (!e.madeNow(r) && e.keepFound(r) || e.diedHere(r)) {
		return
	}
	var old conntable.Record
	if e.kernelWentOn(r, &old) {
		e.announceFound(r.Version, &old)
		return
	}
	if e.contested(r, &old) {
		e.insist(r, &old)
		return
	}
	if e.ofEarlierLife(r) {
		r.Flags |= conntable.FlagRestored
	}
	was := r.Template && e.table.Lookup(r.Key, &old) && !old.Deleted
	res := e.table.Apply(r, conntable.ToKernel)
	e.outcomes[res.Outcome].Add(1)
	if e.trace.on() {
		e.trace.merged(PathReceived, r, &res)
	}
	if res.Outcome == conntable.Ended {
		e.tellEnd(r, res.Prev.Version)
		return
	}
	if was && res.Outcome == conntable.Updated && !r.Deleted && old.Dest != r.Dest && !e.servedHere(r) {
		e.replaceTemplate(old.Connection)
	}
	e.noteMove(r, &res)
	if !e.nothingNew(r, &res) {
		e.toKernel.offer(&res, res.Queued&conntable.ToKernel != 0)
	}
}

// diedHere handles a peer's copy of a connection that this run announced and has
// since removed. The peer missed the close, so diedHere announces a deletion. It
// does nothing once a full table has evicted entries: this one may be among them.
func (e *Engine) diedHere(r *conntable.Record) bool {
	if r.Deleted || r.Remaining <= dying || !e.surelyOurs(r.Version) || e.table.Lookup(r.Key, new(conntable.Record)) || e.table.Shed() > 0 {
		return false
	}
	res := e.table.Apply(r, 0)
	e.outcomes[res.Outcome].Add(1)
	switch res.Outcome {
	case conntable.Added: // no other update arrived meanwhile
		e.queued(e.table.DeleteIf(r, e.clock.Next(), e.newsFor()))
	case conntable.Ended:
		e.tellEnd(r, res.Prev.Version)
	}
	return true
}

// surelyOurs reports whether this run certainly made v. Unlike isOurs it rules out
// another director with our name, and an earlier run that looks later because of
// wrong wall clocks.
func (e *Engine) surelyOurs(v conntable.Version) bool {
	since := e.sure.Load()
	return v.Node == e.self && since != 0 && v.Clock >= since && !e.session.Clashes()
}

// becomeSure records the clock from which on all versions with our name are from
// this run. Once our table matches the peers', we have seen the versions of all
// earlier runs.
func (e *Engine) becomeSure() {
	if e.sure.Load() == 0 && e.Synced() && e.session.Agrees() {
		e.sure.Store(e.clock.Now())
	}
}

// madeNow reports whether this run made r, a record with our name that a peer sent.
//
// The start time alone cannot decide: an earlier run may have followed a peer's
// clock that is ahead of ours. So a version that we do not know is from an earlier
// run, as are all below it, and born moves past it. Once we are synced, our clock
// follows the peers' too.
func (e *Engine) madeNow(r *conntable.Record) bool {
	var have conntable.Record
	switch {
	case !e.isOurs(r.Version):
		return false
	case e.synced.Load() || e.table.Lookup(r.Key, &have) && have.Version.Compare(r.Version) >= 0:
		return true
	}
	for born := e.born.Load(); born <= r.Version.Clock && r.Version.Clock <= conntable.MaxClock; born = e.born.Load() {
		e.born.CompareAndSwap(born, r.Version.Clock+1)
	}
	return false
}

// kernelKnows reports whether r adds nothing to an entry that was found in the
// kernel at start.
func (e *Engine) kernelKnows(r *conntable.Record, prev *conntable.Prev) bool {
	return prev.Version.Clock < conntable.LiveClock && prev.Version.Node == e.self && prev.SameTo && !r.Deleted &&
		prev.State == r.State && r.Remaining <= prev.Remaining+refreshSlack
}

// inject moves queued records into the kernel until ctx ends.
func (e *Engine) inject(ctx context.Context) error {
	var refs []conntable.Ref
	conns := make([]conntable.Connection, 0, injectChunk)
	look := time.NewTicker(lostEvery)
	defer look.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-look.C:
			e.tellLost()
			e.tellRefused()
		case <-e.toKernel.Readable():
		}
		refs = e.toKernel.swap(refs)
		for rest := refs; len(rest) > 0 && ctx.Err() == nil; {
			n := min(len(rest), injectChunk)
			conns = e.injectSome(ctx, rest[:n], conns[:0])
			e.tellLost()
			e.toKernel.finish(n)
			rest = rest[n:]
		}
	}
}

func (e *Engine) injectSome(ctx context.Context, refs []conntable.Ref, conns []conntable.Connection) []conntable.Connection {
	e.taken = e.table.TakeAll(refs, conntable.ToKernel, e.taken[:0])
	for i := range e.taken {
		r := &e.taken[i]
		switch {
		case e.isOurs(r.Version):
			e.outrun.Add(1)
		case !e.takes(&r.Connection):
		case e.waits(r):
		case r.Deleted:
			e.traceInjected(r)
			e.lately.add(r.Key, false)
			if err := e.delete(r.Connection); err != nil {
				e.refused.Add(1)
				e.undeleted = append(e.undeleted, r.Key)
			}
		case e.held(r):
			e.heldBack.Add(1)
			if r.Moved {
				e.table.NoteMove(r.Key) // until it is injected
			}
		case e.replacingTemplate(&r.Key): // injected when the old one is gone
		default:
			e.traceInjected(r)
			conns = appendForKernel(conns, r, r.Moved)
		}
	}
	e.tell(ctx, conns)
	return conns
}

// tell injects conns, and retries until the kernel takes them. It may block: the
// queue behind it is bounded, and we are not synced without them.
func (e *Engine) tell(ctx context.Context, conns []conntable.Connection) {
	for k, moved := range toldOf(conns) {
		e.lately.add(k, moved) // before the kernel can lose it
	}
	for len(conns) > 0 {
		err := e.kernel.Inject(conns)
		if err == nil {
			e.injected.Add(uint64(len(conns)))
			return
		}
		e.refused.Add(uint64(len(conns)))
		e.log.Warn("cannot inject connections into the kernel", "records", len(conns), "err", err)
		if !task.Pause(ctx, injectAgain) {
			return
		}
		conns = e.renew(conns)
	}
}

// inKernel waits until the kernel has processed everything that is queued for it
// now. That includes injecting lost records again.
func (e *Engine) inKernel(ctx context.Context) error {
	for {
		mended := e.lately.mended()
		if err := e.toKernel.flushed(ctx); err != nil {
			return err
		}
		err := e.kernel.Settle(ctx)
		e.tellLost()
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err == nil && e.lately.mended() == mended:
			return nil
		case err == nil:
			continue // lost records were queued again
		}
		e.log.Warn("the kernel has not taken the injected connections", "err", err)
		if !task.Pause(ctx, injectAgain) {
			return err
		}
	}
}

// renew updates conns from the mirror for a retry. It drops connections that are
// gone or were updated locally.
func (e *Engine) renew(conns []conntable.Connection) []conntable.Connection {
	keep := conns[:0]
	var r conntable.Record
	for k, moved := range toldOf(conns) {
		if e.table.Lookup(k, &r) && !e.isOurs(r.Version) && !r.Deleted {
			keep = appendForKernel(keep, &r, moved)
		}
	}
	return keep
}

// isOurs reports whether v is the version of a local update of this run.
func (e *Engine) isOurs(v conntable.Version) bool {
	return v.Node == e.self && v.Clock >= e.born.Load()
}

// forKernel converts r for injection. A connection gets its remaining time; the
// kernel restores the full timeout at the next packet. A template gets the full
// timeout, because it keeps the injected value for ever.
func forKernel(r *conntable.Record) conntable.Connection {
	c := r.Connection
	c.Client = clientOf(&c.Key)
	c.Flags &= conntable.FlagBackupMask
	if !c.Template {
		// Round up to whole seconds: 0 would select the kernel's default.
		c.Timeout = min(r.Remaining+time.Second-1, max(c.Timeout, time.Second)).Truncate(time.Second)
	}
	return c
}

// watchServices reads the services, and injects the connections of new real servers
// again. An entry that the kernel could not bind stays unbound until then
// (net/netfilter/ipvs/ip_vs_sync.c, ip_vs_proc_conn).
func (e *Engine) watchServices() {
	now, err := e.kernel.Services()
	if err != nil {
		e.log.Debug("list services", "err", err)
		return
	}
	all := serversOf(now.Targets)
	e.servers.Store(&all)
	e.tellServices(&now)
	if e.deferral != nil {
		if err := e.deferral.setTargets(&now); err != nil {
			e.log.Warn("cannot update the services whose first packets are deferred", "err", err)
		}
	}
	before := e.services.Swap(&now)
	if before == nil {
		before = &Services{}
	}
	appeared := map[Target]struct{}{}
	for t := range now.Targets {
		if _, ok := before.Targets[t]; !ok {
			appeared[t] = struct{}{}
		}
	}
	if len(appeared) > 0 {
		e.reinject(serversOf(appeared))
	}
}

func (e *Engine) reinject(to servers) {
	n := uint64(0)
	e.table.Each(func(r *conntable.Record) bool {
		found := r.Version.Node == e.self && r.Version.Clock < conntable.LiveClock
		if r.Deleted || e.isOurs(r.Version) || found || !to.has(r) {
			return true
		}
		if e.tellKernel(&r.Key) {
			n++
		}
		return true
	})
	if n > 0 {
		e.reinjected.Add(n)
		e.log.Info("real servers appeared; injecting their connections again", "real_servers", len(to), "connections", n)
	}
}
