package engine

import (
	"cmp"
	"context"
	"runtime"
	"sync"
	"time"

	"saru/conntable"
	"saru/internal/base/task"
	"saru/internal/interdaemon/ownership"
	"saru/internal/syncd/api"
	"saru/internal/syncd/source"
	"saru/ipvs"
)

const (
	// auditCPUFraction is the audit's CPU budget, as a fraction of one core. auditCPUBurst is the
	// most CPU time that the audit may use at once: one minute's budget.
	auditCPUFraction = 0.02
	auditCPUBurst    = time.Minute / 50
	// auditInterval is the pause between two passes over the kernel's table, if the CPU budget
	// allows. It is shorter than the 10 s for which the kernel keeps an entry after a TCP
	// reset, so a fast pass sees a real server's reset before the entry expires.
	auditInterval = 5 * time.Second
	// The audit sleeps for auditYieldTime after each auditEntriesPerYield entries. On one
	// processor, updates would otherwise wait until Go preempts the audit, which takes 10 ms.
	auditEntriesPerYield = 128
	auditYieldTime       = time.Millisecond
	// missesBeforeEnd is in how many consecutive audit passes the kernel's table must lack a
	// connection that this director serves, before the audit announces its end. One miss
	// proves little: a pass over a small table skips one entry in twenty if the machine stalls
	// for tenths of a second. Even then a live entry is declared ended only once in 10^10
	// times.
	missesBeforeEnd = 8
	// missesBeforeReinject is in how many consecutive audit passes the kernel's table must
	// lack a mirrored entry before the entry is injected again.
	missesBeforeReinject = 2

	// maxInFlightTime is how long an update may take from the mirror to the kernel, or back.
	// The audit leaves younger records alone.
	maxInFlightTime = 2 * time.Second
)

// An audit repeatedly compares the kernel's table with the mirror, using auditCPUFraction
// of one core. The kernel is right about entries that are active here, so the audit
// announces unreported changes: a server's reset or traffic, an expiry, an unknown
// entry. The mirror is right about all other entries, so the audit injects them
// again where needed.
//
// The kernel's table is read in chunks. When entries vanish between two chunks, as those of
// tap beats constantly do, the read skips others. A peer's entry, or one that the kernel may
// have lost (lost.go), is injected again after two misses, which is harmless if it was there.
// A connection counts as ended only after missesBeforeEnd misses.
type audit struct {
	engine     *Engine
	cpuLimiter *cpuLimiter

	// passStartClock is the reading of the cluster's logical clock when this pass began.
	passStartClock uint64
	// pauseBeforePass is the time from the end of the previous pass's read to the start of
	// this pass.
	pauseBeforePass time.Duration
	// tableReadDoneAt is when this pass finished reading the kernel's table.
	tableReadDoneAt time.Time
	// chunkStartVersion is a version taken just before the current chunk of the kernel's table
	// was read. Whatever the kernel reports later gets a newer version.
	chunkStartVersion conntable.Version
	// injectorWasIdle is true if no record waited for injection when the current chunk of the
	// kernel's table was read.
	injectorWasIdle bool
	// passStartedAt is when this pass began.
	passStartedAt time.Time
	// sourceReportsExpiries is true if the kernel tells syncd when an entry expires, as BPF
	// and the module do and the sync threads do not.
	sourceReportsExpiries bool
	// omitsClosedConns is true if this pass does not read the closed connections that were
	// served here (out_closed.go). They are most of a busy director's table.
	omitsClosedConns bool
	// needsWholeTable is true if the last pass missed an entry repeatedly. The entry may be
	// among the closed ones, so the next pass reads those too.
	needsWholeTable bool
	// keysInKernel holds the keys that this pass has read from the kernel.
	keysInKernel      *bloomFilter
	kernelEntriesRead int
	// entriesWithoutServer counts the mirror's entries whose real server the kernel lacks.
	entriesWithoutServer int
	// lastPassCPUTime is the CPU time that the last pass took.
	lastPassCPUTime time.Duration

	// These fields count for how many passes in a row a difference was seen, because one pass
	// may be wrong. notInKernel has the entries that the kernel lacks, or has with another
	// real server. notInMirror has those that the mirror lacks.
	notInKernel, notInMirror *streakCounter

	mu     sync.Mutex
	counts api.AuditCounts
}

func newAudit(e *Engine, cpu func() time.Duration) *audit {
	return &audit{engine: e, cpuLimiter: newCPULimiter(auditCPUFraction, auditCPUBurst, cpu), notInKernel: newStreakCounter(), notInMirror: newStreakCounter()}
}

// run audits until ctx ends. It waits until the node is synced, because the mirror
// is incomplete before.
func (a *audit) run(ctx context.Context) error {
	runtime.LockOSThread() // The limiter counts this thread's CPU time.
	defer runtime.UnlockOSThread()
	a.cpuLimiter.startMeasuring()
	for task.Pause(ctx, auditInterval) {
		if a.engine.synced.Load() && a.cpuLimiter.waitForBudget(ctx, a.lastPassCPUTime) {
			a.runPass(ctx)
		}
	}
	return nil
}

// runPass compares the kernel's whole table with the mirror once, and repairs differences.
func (a *audit) runPass(ctx context.Context) {
	e := a.engine
	start, used := time.Now(), a.cpuLimiter.totalUsed
	a.pauseBeforePass = start.Sub(cmp.Or(a.tableReadDoneAt, start))
	a.passStartClock = e.clock.Now()
	a.kernelEntriesRead = 0
	a.entriesWithoutServer = 0
	a.keysInKernel = newBloomFilter(e.mirror.Len() + e.mirror.Tombstones())
	sourceName := e.kernel.Stats().Source
	a.passStartedAt, a.sourceReportsExpiries = start, source.ReportsFirstPackets(sourceName)
	a.notInKernel.beginPass()
	a.notInMirror.beginPass()
	read := e.kernel.ForEachEntry
	a.omitsClosedConns, a.needsWholeTable = !a.needsWholeTable && e.leavesOutClosedConns(), false
	if a.omitsClosedConns {
		read = e.kernel.(source.WindowedKernel).ForEachOpenEntry
	}
	skipped, err := e.readKernelTableWith(read, func() error {
		if !a.cpuLimiter.waitForBudget(ctx, 0) {
			return ctx.Err()
		}
		// Reports captured from now on are newer than this slice.
		a.chunkStartVersion, a.injectorWasIdle = e.clock.Next(), e.toKernel.isIdle()
		return nil
	}, a.compareEntry)
	a.tableReadDoneAt = time.Now()
	if err == nil && ctx.Err() == nil && a.markUnreadableSeen(skipped) {
		a.findMissingEntries(ctx)
	}
	a.cpuLimiter.updateBudget()
	a.lastPassCPUTime = a.cpuLimiter.totalUsed - used
	a.keysInKernel = nil
	a.recordPass(start, err)
}

// yieldCPU sleeps briefly so that other goroutines can run, unless the kernel's table is read
// from /proc.
func (a *audit) yieldCPU() {
	if a.sourceReportsExpiries { // A slower read of /proc would skip more entries.
		time.Sleep(auditYieldTime)
	}
}

// recordPass adds the duration, size and error of a finished pass to the counts that the
// status shows.
func (a *audit) recordPass(start time.Time, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	c := &a.counts
	c.LastPassSeconds = time.Since(start).Seconds()
	c.KernelEntries = a.kernelEntriesRead
	c.EntriesWithoutServer = a.entriesWithoutServer
	c.CPUFraction = a.cpuLimiter.totalUsed.Seconds() / max(1, time.Since(a.engine.startedAt).Seconds())
	c.Passes, c.LastError = c.Passes+1, ""
	if err != nil {
		c.FailedPasses, c.LastError = c.FailedPasses+1, err.Error()
	}
}

// incrementCounter adds one to n, which is a field of a.counts.
func (a *audit) incrementCounter(n *uint64) {
	a.mu.Lock()
	*n++
	a.mu.Unlock()
}

// Counts returns the audit's counters since the start, for the status.
func (a *audit) Counts() api.AuditCounts {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.counts
}

// compareEntry compares one kernel entry with the mirror.
func (a *audit) compareEntry(k *source.Entry) {
	a.kernelEntriesRead++
	if a.kernelEntriesRead%auditEntriesPerYield == 0 {
		a.yieldCPU()
	}
	source.ToMirrorForm(&k.Connection)
	if !a.engine.isMirrored(&k.Connection) || shadowsValidTemplate(&k.Connection) {
		return
	}
	a.keysInKernel.add(&k.Key)
	if k.MayBeTorn {
		// The entry changed while it was read, and newer state may be known by now.
		return
	}
	var r conntable.Record
	known, slept := a.engine.mirror.Lookup(k.Key, &r), a.engine.isIdleSinceSuspend(k)
	if !k.WasInjected && a.engine.isLeftOut(&k.Connection, &r, known) {
		return
	}
	if !known {
		if !slept {
			a.handleUnknownEntry(k)
		}
		return
	}
	isUpToDate := agreesWithRecord(k, &r) && !a.engine.isNoLongerEvictable(&r)
	if isUpToDate || !a.isTooOldToBeInFlight(&r, a.chunkStartVersion.Clock) || k.Remaining <= nearExpiry {
		return
	}
	if a.sourceReportsExpiries && a.engine.window.isOpen() && !a.engine.isFromLocalKernel(&r) && a.wasUsedAfter(k, &r) {
		// The event of that packet may still wait in the window.
		return
	}
	here, sure := a.engine.isActiveHere(&r)
	if r.Flags&conntable.FlagRestored != 0 && sure && !here {
		// Packets may have arrived here without being reported.
		here = a.wasUsedAfter(k, &r)
	}
	switch {
	case !sure:
	case !here:
		a.repairKernelEntry(k, &r)
	// The kernel's entry has seen no packet since the machine was suspended, so it has nothing
	// new to announce.
	case slept:
	case a.isBehindPeer(k, &r):
		a.repairKernelEntry(k, &r)
	case a.injectorWasIdle || r.Version.Node == a.engine.selfID:
		a.announceKernelChanges(k, &r)
	}
}

// agreesWithRecord reports whether the kernel's entry k needs no repair and no announcement,
// whoever serves it. That holds for nearly all entries, and saves the search for their owner.
func agreesWithRecord(k *source.Entry, r *conntable.Record) bool {
	return !r.Deleted && k.Dest == r.Dest && k.State == r.State && (k.Remaining-r.Remaining).Abs() <= deadlineTolerance
}

// isBehindPeer reports whether the kernel's entry k is older than the peer's record r,
// although this director serves the connection now. That is so if they differ and no packet
// has touched the entry since r was announced.
func (a *audit) isBehindPeer(k *source.Entry, r *conntable.Record) bool {
	switch {
	case r.Version.Node == a.engine.selfID || r.Deleted:
		return false
	// A template's timer does not show when it was last used, but the kernel would have
	// reported a use.
	case k.Template:
		return k.WasInjected && k.Dest != r.Dest
	case k.Dest == r.Dest && isClosingState(k.Protocol, k.State) && !isClosingState(r.Protocol, r.State):
		// A close may have followed r too closely for wasUsedAfter to notice. The close is
		// older than r only if it belongs to an earlier connection from the same port.
		return lastPacketClock(a.chunkStartVersion.Clock, k.Timeout, k.Remaining)+uint64(deadlineTolerance/time.Microsecond) < r.Version.Clock
	}
	return !a.wasUsedAfter(k, r) && (k.Dest != r.Dest || k.State != r.State || k.Remaining < r.Remaining-deadlineTolerance)
}

// isTooOldToBeInFlight reports whether r was older than maxInFlightTime at the given clock
// reading, so that kernel and mirror should agree on it.
func (a *audit) isTooOldToBeInFlight(r *conntable.Record, clock uint64) bool {
	return r.Version.Clock+uint64(maxInFlightTime/time.Microsecond) < clock
}

// handleUnknownEntry adds a kernel entry to the mirror if no event has reported it within one
// audit pass. An injected template is deleted instead: it has expired at its owner, and lives
// longer here because it got its full timeout (convertForKernel).
func (a *audit) handleUnknownEntry(k *source.Entry) {
	owner, _ := a.engine.ownership.OwnerOf(time.Now(), &k.Key)
	// If this director serves the connection now, the entry is its own, even though a peer's
	// record created it.
	injected := k.WasInjected && owner != ownership.OwnedHere
	switch {
	case k.Remaining <= nearExpiry:
	case injected && k.Template && a.engine.countShed() == 0:
		if a.notInMirror.increment(&k.Key) >= 2 {
			a.deleteKernelEntry(k)
		}
	case injected || !isStateReportedBySyncThreads(k) || a.engine.hasNoClient(&k.Connection):
	case a.notInMirror.increment(&k.Key) >= 2:
		a.engine.addFoundEntry(k, a.engine.localUpdateQueues())
		a.incrementCounter(&a.counts.ChangesAnnounced)
	}
}

// announceKernelChanges compares the kernel's entry k of a connection that this director
// serves with the mirror's record r, and announces a changed state, real server or deadline.
func (a *audit) announceKernelChanges(k *source.Entry, r *conntable.Record) {
	switch longer := k.Remaining - r.Remaining; {
	case !isStateReportedBySyncThreads(k):
	// The connection was deleted before its bucket moved here.
	case r.Deleted && r.Version.Node != a.engine.selfID && !a.wasUsedAfter(k, r):
		a.deleteKernelEntry(k)
	case r.Deleted || k.Dest != r.Dest || k.State != r.State, a.engine.translations.hasMissedSource(r), a.engine.isNoLongerEvictable(r):
		a.announceEntry(k, r)
	// The injection has given the template its whole timeout, and no client has used it.
	case k.Template && r.Version.Node == survivorsNode:
	case longer > deadlineTolerance && (!a.engine.isOwnUpdate(r.Version) || r.Timeout < minSuppressedTimeout(a.engine.mirrorSize())):
		// The entry lives longer than the peers know, and runRefresher might tell them too
		// late.
		a.announceEntry(k, r)
	case longer > deadlineTolerance:
		// Only the server's packets kept the entry alive. runRefresher announces that.
		a.engine.mirror.Extend(k.Key, k.Remaining)
	case longer < -deadlineTolerance:
		// The entry expires sooner than the mirror says, so the peers would keep it too long.
		a.announceEntry(k, r)
	}
}

// wasUsedAfter reports whether the kernel's entry saw a packet after r was announced. If so,
// the connection is still alive, or is a new one.
func (a *audit) wasUsedAfter(k *source.Entry, r *conntable.Record) bool {
	return !k.Template && !a.engine.isIdleSinceSuspend(k) && sawPacketAfter(a.chunkStartVersion.Clock, &k.Connection, k.Remaining, r.Version.Clock)
}

// announceEntry sends the kernel's entry k to the peers, with the time of its last packet as
// version (version.go). Fields that /proc does not show are taken from the mirror's record r.
func (a *audit) announceEntry(k *source.Entry, r *conntable.Record) {
	update := *r
	update.Version = a.engine.backdatedVersion(r.Version, a.chunkStartVersion.Clock, k.Timeout, k.Remaining)
	update.Deleted = false
	update.Dest = k.Dest
	update.State = k.State
	update.Remaining = k.Remaining
	// The kernel may have another entry with this key by now.
	update.Cookie = 0
	update.Timeout = ceilToSeconds(k.Remaining + time.Duration(a.chunkStartVersion.Clock-min(update.Version.Clock, a.chunkStartVersion.Clock))*time.Microsecond)
	if k.Template {
		// A peer's kernel keeps using the timeout that a template was injected with, so send
		// the full one.
		update.Timeout = max(k.Timeout, k.Remaining)
	}
	if k.Template && !r.Deleted && k.Dest == r.Dest && a.engine.isOwnUpdate(r.Version) && timeLeftOnPeers(r, a.engine.clock.Now()) > 0 {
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
	if k.WasInjected {
		update.Flags |= flagAdopted
	}
	if k.Protocol != source.TCP && k.Dest != r.Dest {
		// Announce the entry as active. A peer's kernel does not change the real server for an
		// inactive record, and UDP entries are always inactive
		// (net/netfilter/ipvs/ip_vs_sync.c, ip_vs_proc_conn).
		update.Flags &^= inactive
	}
	a.engine.translations.readSource(&update.Connection)
	a.engine.enqueue(a.engine.mirror.Apply(&update, a.engine.localUpdateQueues()))
	a.incrementCounter(&a.counts.ChangesAnnounced)
}

// repairKernelEntry makes the kernel's entry k agree with the mirror's record r of a
// connection that a peer serves: it deletes, replaces or injects the entry again. A deadline
// that is too late in the kernel does no harm, and stays.
func (a *audit) repairKernelEntry(k *source.Entry, r *conntable.Record) {
	switch {
	case r.Deleted && a.wasUsedAfter(k, r) && !a.engine.isServedElsewhere(&k.Key):
		// A handshake from a reused port stays too, and is reported when it completes.
		if isStateReportedBySyncThreads(k) {
			a.announceEntry(k, r)
		}
	case r.Deleted:
		a.deleteKernelEntry(k)
	case a.engine.kernelLacksServer(r):
	case !isStateReportedBySyncThreads(k) && hasEnded(&r.Connection):
		// A client has reused its port and begun a handshake here, which the sync
		// threads do not report.
	case k.Template && k.Dest != r.Dest:
		a.engine.templateReplacer.startReplacing(a.engine.recordOfEntry(k).Connection)
	// A difference that two passes have seen is not an update in flight.
	case k.Dest != r.Dest && a.notInKernel.increment(&k.Key) >= 2:
		a.engine.mirror.NoteMove(k.Key)
		a.reinjectEntry(&r.Key)
	case k.Dest != r.Dest || k.State != r.State || k.Remaining < r.Remaining-deadlineTolerance:
		a.reinjectEntry(&r.Key)
	}
}

func (a *audit) deleteKernelEntry(k *source.Entry) {
	if a.engine.deleteFromKernel(k.Connection) == nil {
		a.incrementCounter(&a.counts.EntriesDeleted)
	}
}

func (a *audit) reinjectEntry(k *conntable.Key) {
	if a.engine.queueForKernel(k) {
		a.countReinjection()
	}
}

func (a *audit) countReinjection() {
	a.engine.entriesReinjected.Add(1)
	a.incrementCounter(&a.counts.Reinjected)
}

// findMissingEntries finds the mirror's entries that this pass did not see in the
// kernel.
func (a *audit) findMissingEntries(ctx context.Context) {
	var c conntable.Cursor
	recs := make([]conntable.Record, auditWalkBatchSize)
	for a.cpuLimiter.waitForBudget(ctx, 0) {
		n := a.engine.mirror.Walk(&c, nil, recs)
		if n == 0 {
			return
		}
		for i := range n {
			if r := &recs[i]; !r.Deleted && !source.IsPETemplate(&r.Key) && a.engine.isMirrored(&r.Connection) && r.Remaining > nearExpiry && a.isTooOldToBeInFlight(r, a.passStartClock) && !a.keysInKernel.has(&r.Key) {
				a.handleMissingEntry(r)
			}
		}
		a.yieldCPU()
	}
}

// auditWalkBatchSize is how many records the audit copies from the mirror at once.
const auditWalkBatchSize = 256

// handleMissingEntry handles a mirrored entry that this pass did not see in the kernel.
func (a *audit) handleMissingEntry(r *conntable.Record) {
	e := a.engine
	if a.omitsClosedConns && r.Version.Node == e.selfID && isClosedTCP(&r.Connection) {
		return
	}
	if e.kernelLacksServer(r) {
		a.entriesWithoutServer++
		return
	}
	if e.templateReplacer.isAwaitingDeletion(&r.Key) || a.causeOfAbsence(r) == absentForUnknownCause {
		return
	}
	// The real server may have been deleted since the services were read.
	missed := a.notInKernel.increment(&r.Key)
	a.needsWholeTable = a.needsWholeTable || missed >= missesBeforeReinject
	if missed < missesBeforeReinject || a.omitsClosedConns || !e.ensureServicesReadSince(a.tableReadDoneAt) {
		return
	}
	switch cause := a.causeOfAbsence(r); {
	// An entry that is known only from a scan of the kernel's table is not ended, but left to
	// expire.
	case cause == absentBecauseEnded && missed >= missesBeforeEnd && !isFoundVersion(r.Version):
		e.announceEnd(r)
		a.incrementCounter(&a.counts.ConnsEnded)
	case cause == absentBecauseLost && e.restoreToKernel(r):
		a.countReinjection()
	}
}

// causeOfAbsence decides why the kernel's table lacks r, for cases that Engine.causeOfAbsence
// leaves unknown. The sync threads do not report that the kernel removed a deleted real
// server's entries. So such an entry counts as lost if its connection cannot have ended
// unnoticed. Only the packets of a real server behind NAT end a connection without a report,
// and an audit that runs often enough sees the closed entry.
func (a *audit) causeOfAbsence(r *conntable.Record) absenceCause {
	cause := a.engine.causeOfAbsence(r)
	if s := a.engine.services.Load(); cause != absentForUnknownCause || a.sourceReportsExpiries || s == nil || s.DropsRandomEntries {
		return cause
	}
	masqueraded := r.Flags&conntable.FlagFwdMask == conntable.FlagFwdMasq && !canChangeServer(&r.Key) && !r.Template
	if masqueraded && a.pauseBeforePass+a.tableReadDoneAt.Sub(a.passStartedAt) >= source.DefaultTimeout(source.TCP, source.TCPClose) {
		return absentForUnknownCause
	}
	return absentBecauseLost
}

// markUnreadableSeen adds the keys from lines of /proc that could not be parsed to
// a.keysInKernel, so that their connections do not count as ended. It reports whether every
// such line had a readable key.
func (a *audit) markUnreadableSeen(skipped *ipvs.UnreadableError) bool {
	if skipped == nil {
		return true
	}
	for _, k := range skipped.Keys {
		a.keysInKernel.add(&k)
		// Only the state, which is unreadable, shows whether the entry is a template.
		if k.Client.Port() == 0 {
			k.Template = !k.Template
			a.keysInKernel.add(&k)
		}
	}
	return len(skipped.Keys) == skipped.Lines
}
