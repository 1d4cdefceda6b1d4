package engine

import (
	"cmp"
	"context"
	"runtime"
	"sync"
	"time"

	"saru/conntable"
	"saru/internal/ownership"
	"saru/internal/syncd/api"
	"saru/internal/syncd/source"
	"saru/internal/task"
	"saru/ipvs"
)

const (
	// auditShare is the audit's CPU budget, as a fraction of one core. auditBurst is
	// the most that it may use at once: one minute's budget.
	auditShare = 0.02
	auditBurst = time.Minute / 50
	// auditEvery is the pause between two passes, if the budget allows. It is shorter
	// than the kernel's timeout after a TCP reset (10 s), so a fast pass sees a
	// server's reset before the entry expires.
	auditEvery = 5 * time.Second
	// The audit rests for auditRest after each auditStretch entries. On one processor
	// updates would otherwise wait until Go preempts it, which takes 10 ms.
	auditStretch = 128
	auditRest    = time.Millisecond
	// missedOften is how many consecutive passes must miss a locally active entry
	// before it counts as gone. A pass over a small table skips one entry in twenty
	// if the machine stalls for tenths of a second. Even then a live entry is
	// declared gone only once in 10^10 times.
	missedOften = 8
	// missedTwice is how many must miss an entry before it is injected again.
	missedTwice = 2

	// maxInFlight is how long an update may be in flight between mirror and kernel.
	maxInFlight = 2 * time.Second
)

// An audit repeatedly compares the kernel's table with the mirror, using auditShare
// of one core. The kernel is right about entries that are active here, so the audit
// announces unreported changes: a server's reset or traffic, an expiry, an unknown
// entry. The mirror is right about all other entries, so the audit injects them
// again where needed.
//
// The table is read in slices. When entries vanish meanwhile, as the tap's
// heartbeats constantly do, the read skips others. A peer's entry, or one that the kernel
// may have lost (lost.go), is injected again after two misses, which is harmless if it
// was there. A connection counts as ended only after missedOften misses.
type audit struct {
	e     *Engine
	pacer *pacer

	began           uint64            // clock at the start of this pass
	interval        time.Duration     // the pause before this pass
	read            time.Time         // when this pass had read the kernel's table
	at              conntable.Version // version at the start of the current slice
	calm            bool              // nothing waits to be injected
	start           time.Time         // This pass began then.
	reportsExpiries bool              // The source is BPF or the module.
	seen            *bloom
	entries         int
	held            int
	cost            time.Duration // CPU time of the last pass

	// These count differences that a later pass must confirm. missing: the kernel
	// lacks the entry, or has another real server. strange: the mirror lacks it.
	missing, strange *suspects

	mu     sync.Mutex
	counts api.AuditCounts
}

func newAudit(e *Engine, cpu func() time.Duration) *audit {
	return &audit{e: e, pacer: newPacer(auditShare, auditBurst, cpu), missing: newSuspects(), strange: newSuspects()}
}

// run audits until ctx ends. It waits until the node is synced, because the mirror
// is incomplete before.
func (a *audit) run(ctx context.Context) error {
	runtime.LockOSThread() // the pacer counts this thread's CPU time
	defer runtime.UnlockOSThread()
	a.pacer.start()
	for task.Pause(ctx, auditEvery) {
		if a.e.synced.Load() && a.pacer.afford(ctx, a.cost) {
			a.pass(ctx)
		}
	}
	return nil
}

// pass compares the kernel's whole table with the mirror once, and repairs differences.
func (a *audit) pass(ctx context.Context) {
	e := a.e
	start, used := time.Now(), a.pacer.used
	a.interval = start.Sub(cmp.Or(a.read, start))
	a.began, a.entries, a.held = e.clock.Now(), 0, 0
	a.seen = newBloom(e.table.Len() + e.table.Tombstones())
	sourceName := e.kernel.Stats().Source
	a.start, a.reportsExpiries = start, source.ReportsFirstPackets(sourceName)
	a.missing.turn()
	a.strange.turn()
	skipped, err := e.readTable(func() error {
		if !a.pacer.afford(ctx, 0) {
			return ctx.Err()
		}
		// Reports captured from now on are newer than this slice.
		a.at, a.calm = e.clock.Next(), e.toKernel.Idle()
		return nil
	}, a.entry)
	a.read = time.Now()
	if err == nil && ctx.Err() == nil && a.excuse(skipped) {
		a.lookForMissing(ctx)
	}
	a.pacer.account()
	a.cost = a.pacer.used - used
	a.seen = nil
	a.count(start, err)
}

func (a *audit) rest() {
	if a.reportsExpiries { // A slower read of /proc would skip more entries.
		time.Sleep(auditRest)
	}
}

func (a *audit) count(start time.Time, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	c := &a.counts
	c.PassS, c.Entries, c.Held = time.Since(start).Seconds(), a.entries, a.held
	c.CPUShare = a.pacer.used.Seconds() / max(1, time.Since(a.e.started).Seconds())
	c.Passes, c.LastError = c.Passes+1, ""
	if err != nil {
		c.CutShort, c.LastError = c.CutShort+1, err.Error()
	}
}

func (a *audit) add(n *uint64) {
	a.mu.Lock()
	*n++
	a.mu.Unlock()
}

// Counts returns the results so far.
func (a *audit) Counts() api.AuditCounts {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.counts
}

// entry compares one kernel entry with the mirror.
func (a *audit) entry(k *source.Entry) {
	if a.entries++; a.entries%auditStretch == 0 {
		a.rest()
	}
	source.KeyCall(&k.Connection)
	if !a.e.takes(&k.Connection) || hidesSuccessor(&k.Connection) {
		return
	}
	a.seen.add(&k.Key)
	if k.Torn {
		return // newer state may be known by now
	}
	var r conntable.Record
	known, slept := a.e.table.Lookup(k.Key, &r), a.e.sleptThrough(k)
	if !known {
		if !slept {
			a.unknown(k)
		}
		return
	}
	a.renewTemplate(k, &r)
	if !a.settled(&r, a.at.Clock) || k.Remaining <= dying {
		return
	}
	here, sure := a.e.activeHere(&r)
	if r.Flags&conntable.FlagRestored != 0 && sure && !here {
		here = a.usedSince(k, &r) // packets came, and none was reported
	}
	switch {
	case !sure:
	case !here:
		a.mirrorIsRight(k, &r)
	case slept: // the entry is unchanged since before the suspension
	case a.missedInjection(k, &r):
		a.mirrorIsRight(k, &r)
	case a.calm || r.Version.Node == a.e.self:
		a.kernelIsRight(k, &r)
	}
}

// missedInjection reports whether k is older than the peer's record r, although its
// bucket is served here now. No packet has touched the entry since r was announced,
// so the kernel knows nothing that the mirror does not.
func (a *audit) missedInjection(k *source.Entry, r *conntable.Record) bool {
	switch {
	case r.Version.Node == a.e.self || r.Deleted:
		return false
	case k.Template: // Its timer does not show its use, but a use would have been reported.
		return k.Synced && k.Dest != r.Dest
	case k.Dest == r.Dest && closing(k.Protocol, k.State) && !closing(r.Protocol, r.State):
		// A close may have followed r too closely for usedSince. It is older only if it
		// belongs to an earlier connection from the same port.
		return lastPacket(a.at.Clock, k.Timeout, k.Remaining)+uint64(exact/time.Microsecond) < r.Version.Clock
	}
	return !a.usedSince(k, r) && (k.Dest != r.Dest || k.State != r.State || k.Remaining < r.Remaining-exact)
}

// settled reports whether r was too old at clock to be in flight to or from the
// kernel.
func (a *audit) settled(r *conntable.Record, clock uint64) bool {
	return r.Version.Clock+uint64(maxInFlight/time.Microsecond) < clock
}

// unknown adds a kernel entry that no event reported within one audit pass. An
// injected template is deleted instead: it has expired at its owner, and lives
// longer here because it got its full timeout (forKernel).
func (a *audit) unknown(k *source.Entry) {
	whose, _ := a.e.owner.OwnerOf(time.Now(), &k.Key)
	injected := k.Synced && whose != ownership.Here // and not taken over since
	switch {
	case k.Remaining <= dying:
	case injected && k.Template && a.e.table.Evictions() == 0:
		if a.strange.again(&k.Key) >= 2 {
			a.delete(k)
		}
	case injected || !reportable(k) || a.e.clientless(&k.Connection):
	case a.strange.again(&k.Key) >= 2:
		a.e.addFound(k, a.e.outQueues())
		a.add(&a.counts.Told)
	}
}

// kernelIsRight announces the kernel's changes to an entry that is active here.
func (a *audit) kernelIsRight(k *source.Entry, r *conntable.Record) {
	switch longer := k.Remaining - r.Remaining; {
	case !reportable(k):
	case r.Deleted && r.Version.Node != a.e.self && !a.usedSince(k, r): // deleted before it moved here
		a.delete(k)
	case r.Deleted || k.Dest != r.Dest || k.State != r.State:
		a.announce(k, r)
	case longer > exact && (!a.e.announcedHere(r) || r.Timeout < suppressFrom(a.e.entries())):
		a.announce(k, r) // refresh could be too late
	case longer > exact:
		// Only the server's packets kept it alive. refresh announces that.
		a.e.table.Extend(k.Key, k.Remaining)
	case longer < -exact:
		a.announce(k, r) // the peers would keep it too long
	}
}

// usedSince reports whether the kernel's entry saw a packet after r was announced.
// Then the connection is still alive, or is a new one.
func (a *audit) usedSince(k *source.Entry, r *conntable.Record) bool {
	return !k.Template && !a.e.sleptThrough(k) && usedSince(a.at.Clock, &k.Connection, k.Remaining, r.Version.Clock)
}

// announce sends k as of its last packet (version_late.go). Fields that /proc does
// not show are taken from r.
func (a *audit) announce(k *source.Entry, r *conntable.Record) {
	n := *r
	n.Version = a.e.lateVersion(r.Version, a.at.Clock, k.Timeout, k.Remaining)
	n.Deleted, n.Dest, n.State, n.Remaining = false, k.Dest, k.State, k.Remaining
	n.Cookie = 0 // it may be another entry with that key
	n.Timeout = wholeSeconds(k.Remaining + time.Duration(a.at.Clock-min(n.Version.Clock, a.at.Clock))*time.Microsecond)
	if k.Template {
		n.Timeout = max(k.Timeout, k.Remaining) // the peers' kernels keep this timeout
	}
	if k.Template && !r.Deleted && k.Dest == r.Dest && a.e.announcedHere(r) && a.e.leftOnPeers(r) > 0 {
		// The real server is unchanged, so another director's later choice must outrank
		// this record. The kernel marks templates as assured without a report
		// (include/net/ip_vs.h, ip_vs_control_assure_ct).
		n.Timeout = max(r.Timeout, k.Remaining)
		n.Version = conntable.Version{Clock: r.Version.Clock + 1, Node: r.Version.Node}
	}
	const counted = conntable.FlagInactive
	n.Flags = n.Flags&^(counted|conntable.FlagRestored) | k.Flags&counted
	if r.Deleted {
		n.Connection.Flags = k.Flags
	}
	if k.Protocol != source.TCP && k.Dest != r.Dest {
		// Announce it as active. A peer's kernel does not change the real server for an
		// inactive record, and UDP entries are always inactive
		// (net/netfilter/ipvs/ip_vs_sync.c, ip_vs_proc_conn).
		n.Flags &^= counted
	}
	a.e.enqueue(a.e.table.Apply(&n, a.e.outQueues()))
	a.add(&a.counts.Told)
}

// elsewhere reports whether saru says that another director serves k.
func (a *audit) elsewhere(k *source.Entry) bool {
	whose, _ := a.e.owner.OwnerOf(time.Now(), &k.Key)
	return whose == ownership.Elsewhere
}

// mirrorIsRight corrects the kernel's copy of a peer's entry. A deadline that is
// too late in the kernel does no harm, and stays.
func (a *audit) mirrorIsRight(k *source.Entry, r *conntable.Record) {
	switch {
	case r.Deleted && reportable(k) && a.usedSince(k, r) && !a.elsewhere(k):
		a.announce(k, r)
	case r.Deleted:
		a.delete(k)
	case a.e.lacksServer(r):
	case !reportable(k) && ended(&r.Connection):
		// A client has reused its port and begun a handshake here, which the sync
		// threads do not report.
	case k.Template && k.Dest != r.Dest:
		a.e.replaceTemplate(recordOfEntry(k).Connection)
	case k.Dest != r.Dest && a.missing.again(&k.Key) >= 2: // seen twice, so not an update in flight
		a.e.table.NoteMove(k.Key)
		a.reinject(&r.Key)
	case k.Dest != r.Dest || k.State != r.State || k.Remaining < r.Remaining-exact:
		a.reinject(&r.Key)
	}
}

func (a *audit) delete(k *source.Entry) {
	if a.e.delete(k.Connection) == nil {
		a.add(&a.counts.Deleted)
	}
}

func (a *audit) reinject(k *conntable.Key) {
	if a.e.queueForKernel(k) {
		a.countReinjection()
	}
}

func (a *audit) countReinjection() {
	a.e.reinjected.Add(1)
	a.add(&a.counts.Reinjected)
}

// lookForMissing finds the mirror's entries that this pass did not see in the
// kernel.
func (a *audit) lookForMissing(ctx context.Context) {
	var c conntable.Cursor
	recs := make([]conntable.Record, auditChunk)
	for a.pacer.afford(ctx, 0) {
		n := a.e.table.Walk(&c, nil, recs)
		if n == 0 {
			return
		}
		for i := range n {
			if r := &recs[i]; !r.Deleted && !source.IsCall(&r.Key) && a.e.takes(&r.Connection) && r.Remaining > dying && a.settled(r, a.began) && !a.seen.has(&r.Key) {
				a.lacks(r)
			}
		}
		a.rest()
	}
}

const auditChunk = 256

// lacks handles an entry that this pass did not see in the kernel.
func (a *audit) lacks(r *conntable.Record) {
	e := a.e
	if e.lacksServer(r) {
		a.held++
		return
	}
	if e.replacingTemplate(&r.Key) || a.fateOf(r) == fateUnsure {
		return
	}
	// The real server may have been deleted since the services were read.
	missed := a.missing.again(&r.Key)
	if missed < missedTwice || !e.readServicesSince(a.read) {
		return
	}
	switch fate := a.fateOf(r); {
	case fate == fateEnded && missed >= missedOften && r.Version.Clock >= conntable.LiveClock: // A found entry is left to expire.
		e.announceEnd(r)
		a.add(&a.counts.Gone)
	case fate == fateLost && e.restore(r):
		a.countReinjection()
	}
}

// fateOf is Engine.fateOf, with what the audit knows. The sync threads do not report a flush,
// so an unsure entry is lost if its connection cannot have ended unseen. Only a masqueraded
// server's packets end one without a report, and a frequent audit sees the closed entry.
func (a *audit) fateOf(r *conntable.Record) fate {
	fate := a.e.fateOf(r)
	if s := a.e.services.Load(); fate != fateUnsure || a.reportsExpiries || s == nil || s.Drops {
		return fate
	}
	masqueraded := r.Flags&conntable.FlagFwdMask == conntable.FlagFwdMasq && !moves(&r.Key) && !r.Template
	if masqueraded && a.interval+a.read.Sub(a.start) >= source.DefaultTimeout(source.TCP, source.TCPClose) {
		return fateUnsure
	}
	return fateLost
}

// excuse keeps the entries of unreadable lines from being taken for ended. It reports
// whether it could identify them all.
func (a *audit) excuse(skipped *ipvs.UnreadableError) bool {
	if skipped == nil {
		return true
	}
	for _, k := range skipped.Keys {
		a.seen.add(&k)
		if k.Client.Port() == 0 { // only its state shows whether it is a template
			k.Template = !k.Template
			a.seen.add(&k)
		}
	}
	return len(skipped.Keys) == skipped.Lines
}
