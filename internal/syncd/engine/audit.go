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
	// auditCPUFraction is the audit's CPU budget, as a fraction of one core. auditBurst is the
	// most CPU time that the audit may use at once: one minute's budget.
	auditCPUFraction = 0.02
	auditBurst       = time.Minute / 50
	// auditInterval is the pause between two passes, if the budget allows. It is shorter
	// than the kernel's timeout after a TCP reset (10 s), so a fast pass sees a
	// server's reset before the entry expires.
	auditInterval = 5 * time.Second
	// The audit sleeps for auditPause after each auditEntriesPerPause entries. On one
	// processor, updates would otherwise wait until Go preempts the audit, which takes 10 ms.
	auditEntriesPerPause = 128
	auditPause           = time.Millisecond
	// missesBeforeEnd is how many consecutive passes must miss a locally active entry
	// before it counts as gone. A pass over a small table skips one entry in twenty
	// if the machine stalls for tenths of a second. Even then a live entry is
	// declared gone only once in 10^10 times.
	missesBeforeEnd = 8
	// missesBeforeReinject is how many consecutive passes must miss an entry before it is
	// injected again.
	missesBeforeReinject = 2

	// maxInFlightTime is how long an update may be in flight between mirror and kernel.
	maxInFlightTime = 2 * time.Second
)

// An audit repeatedly compares the kernel's table with the mirror, using auditCPUFraction
// of one core. The kernel is right about entries that are active here, so the audit
// announces unreported changes: a server's reset or traffic, an expiry, an unknown
// entry. The mirror is right about all other entries, so the audit injects them
// again where needed.
//
// The table is read in slices. When entries vanish meanwhile, as the tap's
// heartbeats constantly do, the read skips others. A peer's entry, or one that the kernel
// may have lost (lost.go), is injected again after two misses, which is harmless if it
// was there. A connection counts as ended only after missesBeforeEnd misses.
type audit struct {
	e       *Engine
	limiter *cpuLimiter

	// startClock is the cluster's clock at the start of this pass.
	startClock uint64
	// interval is the length of the pause before this pass.
	interval time.Duration
	// readDoneAt is when this pass finished reading the kernel's table.
	readDoneAt time.Time
	// sliceVersion is a version from the start of the current slice of the kernel's table.
	sliceVersion conntable.Version
	// injectorIdle is true if nothing waited for injection at the start of the current slice.
	injectorIdle bool
	// startedAt is when this pass began.
	startedAt time.Time
	// reportsExpiries is true if the source is BPF or the module.
	reportsExpiries bool
	// seen holds the keys that this pass has read from the kernel.
	seen    *bloomFilter
	entries int
	// heldBack counts the mirror's entries whose real server the kernel lacks.
	heldBack int
	// lastPassCPU is the CPU time that the last pass took.
	lastPassCPU time.Duration

	// These fields count differences that a later pass must confirm. notInKernel has the
	// entries that the kernel lacks, or has with another real server. notInMirror has those
	// that the mirror lacks.
	notInKernel, notInMirror *streakCounter

	mu     sync.Mutex
	counts api.AuditCounts
}

func newAudit(e *Engine, cpu func() time.Duration) *audit {
	return &audit{e: e, limiter: newCPULimiter(auditCPUFraction, auditBurst, cpu), notInKernel: newStreakCounter(), notInMirror: newStreakCounter()}
}

// run audits until ctx ends. It waits until the node is synced, because the mirror
// is incomplete before.
func (a *audit) run(ctx context.Context) error {
	runtime.LockOSThread() // The limiter counts this thread's CPU time.
	defer runtime.UnlockOSThread()
	a.limiter.start()
	for task.Pause(ctx, auditInterval) {
		if a.e.synced.Load() && a.limiter.waitForBudget(ctx, a.lastPassCPU) {
			a.runPass(ctx)
		}
	}
	return nil
}

// runPass compares the kernel's whole table with the mirror once, and repairs differences.
func (a *audit) runPass(ctx context.Context) {
	e := a.e
	start, used := time.Now(), a.limiter.used
	a.interval = start.Sub(cmp.Or(a.readDoneAt, start))
	a.startClock, a.entries, a.heldBack = e.clock.Now(), 0, 0
	a.seen = newBloomFilter(e.table.Len() + e.table.Tombstones())
	sourceName := e.kernel.Stats().Source
	a.startedAt, a.reportsExpiries = start, source.ReportsFirstPackets(sourceName)
	a.notInKernel.beginPass()
	a.notInMirror.beginPass()
	skipped, err := e.readTable(func() error {
		if !a.limiter.waitForBudget(ctx, 0) {
			return ctx.Err()
		}
		// Reports captured from now on are newer than this slice.
		a.sliceVersion, a.injectorIdle = e.clock.Next(), e.toKernel.isIdle()
		return nil
	}, a.compareEntry)
	a.readDoneAt = time.Now()
	if err == nil && ctx.Err() == nil && a.markUnreadableSeen(skipped) {
		a.findMissingEntries(ctx)
	}
	a.limiter.account()
	a.lastPassCPU = a.limiter.used - used
	a.seen = nil
	a.recordPass(start, err)
}

// pause lets other goroutines run, unless the table is read from /proc.
func (a *audit) pause() {
	if a.reportsExpiries { // A slower read of /proc would skip more entries.
		time.Sleep(auditPause)
	}
}

// recordPass adds a finished pass to the counts.
func (a *audit) recordPass(start time.Time, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	c := &a.counts
	c.PassS, c.Entries, c.HeldBack = time.Since(start).Seconds(), a.entries, a.heldBack
	c.CPUShare = a.limiter.used.Seconds() / max(1, time.Since(a.e.startedAt).Seconds())
	c.Passes, c.LastError = c.Passes+1, ""
	if err != nil {
		c.FailedPasses, c.LastError = c.FailedPasses+1, err.Error()
	}
}

// increment adds one to n, which is a field of a.counts.
func (a *audit) increment(n *uint64) {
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

// compareEntry compares one kernel entry with the mirror.
func (a *audit) compareEntry(k *source.Entry) {
	if a.entries++; a.entries%auditEntriesPerPause == 0 {
		a.pause()
	}
	source.ToMirrorForm(&k.Connection)
	if !a.e.isMirrored(&k.Connection) || shadowsValidTemplate(&k.Connection) {
		return
	}
	a.seen.add(&k.Key)
	if k.Torn {
		// The entry changed while it was read, and newer state may be known by now.
		return
	}
	var r conntable.Record
	known, slept := a.e.table.Lookup(k.Key, &r), a.e.isIdleSinceSuspend(k)
	if !known {
		if !slept {
			a.handleUnknownEntry(k)
		}
		return
	}
	a.renewTemplate(k, &r)
	if !a.isSettled(&r, a.sliceVersion.Clock) || k.Remaining <= nearExpiry {
		return
	}
	here, sure := a.e.isActiveHere(&r)
	if r.Flags&conntable.FlagRestored != 0 && sure && !here {
		// Packets may have arrived here without being reported.
		here = a.wasUsedAfter(k, &r)
	}
	switch {
	case !sure:
	case !here:
		a.repairKernel(k, &r)
	// The entry is unchanged since before the suspension.
	case slept:
	case a.isBehindPeer(k, &r):
		a.repairKernel(k, &r)
	case a.injectorIdle || r.Version.Node == a.e.self:
		a.updateMirror(k, &r)
	}
}

// isBehindPeer reports whether the kernel's entry k is older than the peer's record r,
// although its bucket is served here now. No packet has touched the entry since r was
// announced, so the kernel knows nothing that the mirror does not.
func (a *audit) isBehindPeer(k *source.Entry, r *conntable.Record) bool {
	switch {
	case r.Version.Node == a.e.self || r.Deleted:
		return false
	// A template's timer does not show its use, but a use would have been reported.
	case k.Template:
		return k.Synced && k.Dest != r.Dest
	case k.Dest == r.Dest && isClosingState(k.Protocol, k.State) && !isClosingState(r.Protocol, r.State):
		// A close may have followed r too closely for wasUsedAfter to notice. The close is
		// older than r only if it belongs to an earlier connection from the same port.
		return lastPacketClock(a.sliceVersion.Clock, k.Timeout, k.Remaining)+uint64(deadlineTolerance/time.Microsecond) < r.Version.Clock
	}
	return !a.wasUsedAfter(k, r) && (k.Dest != r.Dest || k.State != r.State || k.Remaining < r.Remaining-deadlineTolerance)
}

// isSettled reports whether, at the given clock, r was too old to be in flight to or from the
// kernel.
func (a *audit) isSettled(r *conntable.Record, clock uint64) bool {
	return r.Version.Clock+uint64(maxInFlightTime/time.Microsecond) < clock
}

// handleUnknownEntry adds a kernel entry to the mirror if no event has reported it within one
// audit pass. An injected template is deleted instead: it has expired at its owner, and lives
// longer here because it got its full timeout (connForKernel).
func (a *audit) handleUnknownEntry(k *source.Entry) {
	owner, _ := a.e.owners.OwnerOf(time.Now(), &k.Key)
	// An entry that this director has taken over no longer counts as injected.
	injected := k.Synced && owner != ownership.Here
	switch {
	case k.Remaining <= nearExpiry:
	case injected && k.Template && a.e.table.Evictions() == 0:
		if a.notInMirror.increment(&k.Key) >= 2 {
			a.deleteEntry(k)
		}
	case injected || !isReportedState(k) || a.e.hasNoClient(&k.Connection):
	case a.notInMirror.increment(&k.Key) >= 2:
		a.e.addFound(k, a.e.outQueues())
		a.increment(&a.counts.Announced)
	}
}

// updateMirror announces the kernel's changes to an entry that is active here.
func (a *audit) updateMirror(k *source.Entry, r *conntable.Record) {
	switch longer := k.Remaining - r.Remaining; {
	case !isReportedState(k):
	// The connection was deleted before its bucket moved here.
	case r.Deleted && r.Version.Node != a.e.self && !a.wasUsedAfter(k, r):
		a.deleteEntry(k)
	case r.Deleted || k.Dest != r.Dest || k.State != r.State:
		a.announce(k, r)
	case longer > deadlineTolerance && (!a.e.isOwnUpdate(r.Version) || r.Timeout < minSuppressedTimeout(a.e.mirrorSize())):
		// The regular refresh could come too late.
		a.announce(k, r)
	case longer > deadlineTolerance:
		// Only the server's packets kept the entry alive. runRefresher announces that.
		a.e.table.Extend(k.Key, k.Remaining)
	case longer < -deadlineTolerance:
		// The peers would keep the entry too long.
		a.announce(k, r)
	}
}

// wasUsedAfter reports whether the kernel's entry saw a packet after r was announced. If so,
// the connection is still alive, or is a new one.
func (a *audit) wasUsedAfter(k *source.Entry, r *conntable.Record) bool {
	return !k.Template && !a.e.isIdleSinceSuspend(k) && sawPacketAfter(a.sliceVersion.Clock, &k.Connection, k.Remaining, r.Version.Clock)
}

// announce announces k with the time of its last packet as version (version.go). Fields that
// /proc does not show are taken from r.
func (a *audit) announce(k *source.Entry, r *conntable.Record) {
	update := *r
	update.Version = a.e.lateVersion(r.Version, a.sliceVersion.Clock, k.Timeout, k.Remaining)
	update.Deleted, update.Dest, update.State, update.Remaining = false, k.Dest, k.State, k.Remaining
	// The kernel may have another entry with this key by now.
	update.Cookie = 0
	update.Timeout = ceilToSeconds(k.Remaining + time.Duration(a.sliceVersion.Clock-min(update.Version.Clock, a.sliceVersion.Clock))*time.Microsecond)
	if k.Template {
		// The peers' kernels keep a template's injected timeout.
		update.Timeout = max(k.Timeout, k.Remaining)
	}
	if k.Template && !r.Deleted && k.Dest == r.Dest && a.e.isOwnUpdate(r.Version) && a.e.remainingOnPeers(r) > 0 {
		// The real server is unchanged, so another director's later choice must outrank
		// this record. The kernel marks templates as assured without a report
		// (include/net/ip_vs.h, ip_vs_control_assure_ct).
		update.Timeout = max(r.Timeout, k.Remaining)
		update.Version = conntable.Version{Clock: r.Version.Clock + 1, Node: r.Version.Node}
	}
	const inactive = conntable.FlagInactive
	update.Flags = update.Flags&^(inactive|conntable.FlagRestored) | k.Flags&inactive
	if r.Deleted {
		update.Connection.Flags = k.Flags
	}
	if k.Protocol != source.TCP && k.Dest != r.Dest {
		// Announce the entry as active. A peer's kernel does not change the real server for an
		// inactive record, and UDP entries are always inactive
		// (net/netfilter/ipvs/ip_vs_sync.c, ip_vs_proc_conn).
		update.Flags &^= inactive
	}
	a.e.enqueue(a.e.table.Apply(&update, a.e.outQueues()))
	a.increment(&a.counts.Announced)
}

// isServedElsewhere reports whether saru names another director as the owner of k.
func (a *audit) isServedElsewhere(k *source.Entry) bool {
	owner, _ := a.e.owners.OwnerOf(time.Now(), &k.Key)
	return owner == ownership.Elsewhere
}

// repairKernel corrects the kernel's copy of a peer's entry. A deadline that is
// too late in the kernel does no harm, and stays.
func (a *audit) repairKernel(k *source.Entry, r *conntable.Record) {
	switch {
	case r.Deleted && isReportedState(k) && a.wasUsedAfter(k, r) && !a.isServedElsewhere(k):
		a.announce(k, r)
	case r.Deleted:
		a.deleteEntry(k)
	case a.e.lacksServer(r):
	case !isReportedState(k) && hasEnded(&r.Connection):
		// A client has reused its port and begun a handshake here, which the sync
		// threads do not report.
	case k.Template && k.Dest != r.Dest:
		a.e.replaceTemplate(recordOfEntry(k).Connection)
	// A difference that two passes have seen is not an update in flight.
	case k.Dest != r.Dest && a.notInKernel.increment(&k.Key) >= 2:
		a.e.table.NoteMove(k.Key)
		a.reinject(&r.Key)
	case k.Dest != r.Dest || k.State != r.State || k.Remaining < r.Remaining-deadlineTolerance:
		a.reinject(&r.Key)
	}
}

func (a *audit) deleteEntry(k *source.Entry) {
	if a.e.deleteFromKernel(k.Connection) == nil {
		a.increment(&a.counts.Deleted)
	}
}

func (a *audit) reinject(k *conntable.Key) {
	if a.e.queueForKernel(k) {
		a.countReinjection()
	}
}

func (a *audit) countReinjection() {
	a.e.reinjected.Add(1)
	a.increment(&a.counts.Reinjected)
}

// findMissingEntries finds the mirror's entries that this pass did not see in the
// kernel.
func (a *audit) findMissingEntries(ctx context.Context) {
	var c conntable.Cursor
	recs := make([]conntable.Record, auditChunk)
	for a.limiter.waitForBudget(ctx, 0) {
		n := a.e.table.Walk(&c, nil, recs)
		if n == 0 {
			return
		}
		for i := range n {
			if r := &recs[i]; !r.Deleted && !source.IsPETemplate(&r.Key) && a.e.isMirrored(&r.Connection) && r.Remaining > nearExpiry && a.isSettled(r, a.startClock) && !a.seen.has(&r.Key) {
				a.handleMissingEntry(r)
			}
		}
		a.pause()
	}
}

const auditChunk = 256

// handleMissingEntry handles a mirrored entry that this pass did not see in the kernel.
func (a *audit) handleMissingEntry(r *conntable.Record) {
	e := a.e
	if e.lacksServer(r) {
		a.heldBack++
		return
	}
	if e.isReplacingTemplate(&r.Key) || a.causeOfAbsence(r) == causeUnknown {
		return
	}
	// The real server may have been deleted since the services were read.
	missed := a.notInKernel.increment(&r.Key)
	if missed < missesBeforeReinject || !e.readServicesSince(a.readDoneAt) {
		return
	}
	switch cause := a.causeOfAbsence(r); {
	// A found entry is left to expire.
	case cause == causeEnded && missed >= missesBeforeEnd && !isFoundVersion(r.Version):
		e.announceEnd(r)
		a.increment(&a.counts.Ended)
	case cause == causeLost && e.restore(r):
		a.countReinjection()
	}
}

// causeOfAbsence refines Engine.causeOfAbsence with what the audit knows. The sync threads do
// not report a flush, so an entry of unknown cause is lost if its connection cannot have ended
// unseen. Only a masqueraded server's packets end a connection without a report, and a
// frequent audit sees the closed entry.
func (a *audit) causeOfAbsence(r *conntable.Record) absenceCause {
	cause := a.e.causeOfAbsence(r)
	if s := a.e.services.Load(); cause != causeUnknown || a.reportsExpiries || s == nil || s.DropsEntries {
		return cause
	}
	masqueraded := r.Flags&conntable.FlagFwdMask == conntable.FlagFwdMasq && !canChangeServer(&r.Key) && !r.Template
	if masqueraded && a.interval+a.readDoneAt.Sub(a.startedAt) >= source.DefaultTimeout(source.TCP, source.TCPClose) {
		return causeUnknown
	}
	return causeLost
}

// markUnreadableSeen marks the entries of unreadable lines as seen, so that they do not count
// as ended. It reports whether it could identify them all.
func (a *audit) markUnreadableSeen(skipped *ipvs.UnreadableError) bool {
	if skipped == nil {
		return true
	}
	for _, k := range skipped.Keys {
		a.seen.add(&k)
		// Only the state, which is unreadable, shows whether the entry is a template.
		if k.Client.Port() == 0 {
			k.Template = !k.Template
			a.seen.add(&k)
		}
	}
	return len(skipped.Keys) == skipped.Lines
}

// renewTemplate keeps the template of an open, injected connection alive. The kernel does that
// only for the connections that it scheduled itself (net/netfilter/ipvs/ip_vs_conn.c,
// ip_vs_conn_expire). After a failover, a client with one long connection, such as FTP's
// control connection, would otherwise get another real server for its next connection.
func (a *audit) renewTemplate(k *source.Entry, r *conntable.Record) {
	e := a.e
	services := e.services.Load()
	if services == nil || len(services.Persistent) == 0 || !k.Synced || k.Template || r.Deleted || isClosingState(r.Protocol, r.State) {
		return
	}
	key, timeout, ok := services.TemplateFor(&r.Connection)
	var t conntable.Record
	if !ok || !e.table.Lookup(key, &t) || t.Deleted || t.Dest.Addr() != r.Dest.Addr() {
		return
	}
	if t.Remaining > timeout/2+a.interval || e.lacksServer(&t) || !e.isResponsibleFor(r) {
		return
	}
	seen := t.Version
	t.Version, t.Timeout, t.Remaining, t.Cookie = e.clock.Next(), timeout, timeout, 0
	t.Flags |= conntable.FlagRestored // The local kernel needs the new deadline too.
	if e.announceAgain(seen, &t) {
		e.refreshed.Add(1)
		e.queueForKernel(&key)
	}
}
