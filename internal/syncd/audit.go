package syncd

import (
	"context"
	"runtime"
	"sync"
	"time"

	"saru/conntable"
	"saru/internal/ownership"
	"saru/internal/task"
	"saru/syncproto/kernelsync"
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
	// missedOften is how many consecutive passes must miss a locally active entry
	// before it counts as gone. A pass over a small table skips one entry in twenty
	// if the machine stalls for tenths of a second. Even then a live entry is
	// declared gone only once in 10^10 times.
	missedOften = 8

	// settle is how long an update may be in flight between mirror and kernel.
	settle = 2 * time.Second
)

// An audit repeatedly compares the kernel's table with the mirror, using auditShare
// of one core. The kernel is right about entries that are active here, so the audit
// announces unreported changes: a server's reset or traffic, an expiry, an unknown
// entry. The mirror is right about all other entries, so the audit injects them
// again where needed.
//
// The table is read in slices. When entries vanish meanwhile, as the tap's
// heartbeats constantly do, the read skips others. A peer's entry is injected again
// after two misses, which is harmless if it was there. A local entry counts as gone
// only after missedOften misses.
type audit struct {
	e     *Engine
	pacer *pacer

	began   uint64            // clock at the start of this pass
	at      conntable.Version // version at the start of the current slice
	calm    bool              // nothing waits to be injected
	seen    *seen
	entries int
	held    int
	cost    time.Duration // CPU time of the last pass

	// These count differences that a later pass must confirm. missing: the kernel
	// lacks the entry, or has another real server. strange: the mirror lacks it.
	missing, strange *suspects

	mu     sync.Mutex
	counts AuditCounts
}

// AuditCounts holds the audit's results.
type AuditCounts struct {
	Passes     uint64  `json:"passes"`
	PassS      float64 `json:"pass_s"`     // how long the last pass took
	CPUShare   float64 `json:"cpu_share"`  // of one core since the start; at most 0.02 in the long run
	Entries    int     `json:"entries"`    // of the kernel's table in the last pass
	Held       int     `json:"held"`       // not injected, because the kernel lacks their real server
	Told       uint64  `json:"told"`       // unreported states that were announced
	Gone       uint64  `json:"gone"`       // connections that ended without a report
	Reinjected uint64  `json:"reinjected"` // entries that were missing or outdated in the kernel
	Deleted    uint64  `json:"deleted"`    // leftover entries deleted from the kernel
	CutShort   uint64  `json:"cut_short"`  // passes that ended with an error
	LastError  string  `json:"last_error,omitempty"`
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

func (a *audit) pass(ctx context.Context) {
	e := a.e
	start, used := time.Now(), a.pacer.used
	a.began, a.entries, a.held = e.clock.Now(), 0, 0
	a.seen = newSeen(e.table.Len() + e.table.Tombstones())
	a.missing.turn()
	a.strange.turn()
	skipped, err := e.readTable(func() error {
		if !a.pacer.afford(ctx, 0) {
			return ctx.Err()
		}
		// Reports captured from now on are newer than this slice.
		a.at, a.calm = e.clock.Next(), e.toKernel.idle()
		return nil
	}, a.entry)
	if err == nil && ctx.Err() == nil && a.excuse(skipped) {
		a.lookForMissing(ctx)
	}
	a.pacer.account()
	a.cost = a.pacer.used - used
	a.seen = nil
	a.count(start, err)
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
func (a *audit) Counts() AuditCounts {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.counts
}

// entry compares one kernel entry with the mirror.
func (a *audit) entry(k *Entry) {
	a.entries++
	keyCall(&k.Connection)
	if !a.e.takes(&k.Connection) {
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
	case a.calm || r.Version.Node == a.e.self:
		a.kernelIsRight(k, &r)
	}
}

// settled reports whether r was too old at clock to be in flight to or from the
// kernel.
func (a *audit) settled(r *conntable.Record, clock uint64) bool {
	return r.Version.Clock+uint64(settle/time.Microsecond) < clock
}

// unknown adds a kernel entry that no event reported within one audit pass. An
// injected template is deleted instead: it has expired at its owner, and lives
// longer here because it got its full timeout (forKernel).
func (a *audit) unknown(k *Entry) {
	whose, _ := a.e.owner.Of(time.Now(), &k.Key)
	injected := k.Synced && whose != ownership.Here // and not taken over since
	switch {
	case k.Remaining <= dying:
	case injected && k.Template && a.e.table.Shed() == 0:
		if a.strange.again(&k.Key) >= 2 {
			a.delete(k)
		}
	case injected || !tellable(k) || a.e.clientless(&k.Connection):
	case a.strange.again(&k.Key) >= 2:
		a.e.take(k, a.e.newsFor())
		a.add(&a.counts.Told)
	}
}

// kernelIsRight announces the kernel's changes to an entry that is active here.
func (a *audit) kernelIsRight(k *Entry, r *conntable.Record) {
	switch longer := k.Remaining - r.Remaining; {
	case !tellable(k):
	case r.Deleted && r.Version.Node != a.e.self && !a.usedSince(k, r): // deleted before it moved here
		a.delete(k)
	case r.Deleted || k.Dest != r.Dest || k.State != r.State:
		a.tell(k, r)
	case longer > exact && (!a.e.vouched(r) || r.Timeout < heldFrom(a.e.entries())):
		a.tell(k, r) // tellInTime could be too late
	case longer > exact:
		// Only the server's packets kept it alive. tellInTime announces that.
		a.e.table.Extend(k.Key, k.Remaining)
	case longer < -exact:
		a.tell(k, r) // the peers would keep it too long
	}
}

// usedSince reports whether the kernel's entry saw a packet after r was announced.
// Then the connection is still alive, or is a new one.
func (a *audit) usedSince(k *Entry, r *conntable.Record) bool {
	return !k.Template && !a.e.sleptThrough(k) && usedSince(a.at.Clock, &k.Connection, k.Remaining, r.Version.Clock)
}

// tell announces k as of its last packet (lastpacket.go). Fields that /proc does
// not show are taken from r.
func (a *audit) tell(k *Entry, r *conntable.Record) {
	n := *r
	n.Version = a.e.lateVersion(r.Version, a.at.Clock, k.Timeout, k.Remaining)
	n.Deleted, n.Dest, n.State, n.Remaining = false, k.Dest, k.State, k.Remaining
	n.Cookie = 0 // it may be another entry with that key
	n.Timeout = wholeSeconds(k.Remaining + time.Duration(a.at.Clock-min(n.Version.Clock, a.at.Clock))*time.Microsecond)
	if k.Template {
		n.Timeout = max(k.Timeout, k.Remaining) // the peers' kernels keep this timeout
	}
	if k.Template && !r.Deleted && k.Dest == r.Dest && a.e.vouched(r) && a.e.told(r) > 0 {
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
	if k.Protocol != protoTCP && k.Dest != r.Dest {
		// Announce it as active. A peer's kernel does not change the real server for an
		// inactive record, and UDP entries are always inactive
		// (net/netfilter/ipvs/ip_vs_sync.c, ip_vs_proc_conn).
		n.Flags &^= counted
	}
	a.e.queued(a.e.table.Apply(&n, a.e.newsFor()))
	a.add(&a.counts.Told)
}

// elsewhere reports whether saru says that another director serves k.
func (a *audit) elsewhere(k *Entry) bool {
	whose, _ := a.e.owner.Of(time.Now(), &k.Key)
	return whose == ownership.Elsewhere
}

// mirrorIsRight corrects the kernel's copy of a peer's entry. A deadline that is
// too late in the kernel does no harm, and stays.
func (a *audit) mirrorIsRight(k *Entry, r *conntable.Record) {
	switch {
	case r.Deleted && tellable(k) && a.usedSince(k, r) && !a.elsewhere(k):
		a.tell(k, r)
	case r.Deleted:
		a.delete(k)
	case a.e.held(r):
	case !tellable(k) && ended(&r.Connection):
		// A client has reused its port and begun a handshake here, which the sync
		// threads do not report.
	case k.Template && k.Dest != r.Dest:
		a.e.replaceTemplate(k.Connection)
	case k.Dest != r.Dest && a.missing.again(&k.Key) >= 2: // seen twice, so not an update in flight
		a.e.table.NoteMove(k.Key)
		a.reinject(&r.Key)
	case k.Dest != r.Dest || k.State != r.State || k.Remaining < r.Remaining-exact:
		a.reinject(&r.Key)
	}
}

func (a *audit) delete(k *Entry) {
	if a.e.delete(k.Connection) == nil {
		a.add(&a.counts.Deleted)
	}
}

func (a *audit) reinject(k *conntable.Key) {
	if a.e.tellKernel(k) {
		a.e.reinjected.Add(1)
		a.add(&a.counts.Reinjected)
	}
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
			if r := &recs[i]; !r.Deleted && !isCall(&r.Key) && a.e.takes(&r.Connection) && r.Remaining > dying && a.settled(r, a.began) && !a.seen.has(&r.Key) {
				a.lacks(r)
			}
		}
	}
}

const auditChunk = 256

// lacks handles an entry that this pass did not see in the kernel.
func (a *audit) lacks(r *conntable.Record) {
	e := a.e
	here, sure := e.activeHere(r)
	if !here {
		switch {
		case !sure:
		case e.held(r):
			a.held++
		case !e.replacingTemplate(&r.Key) && a.missing.again(&r.Key) >= 2:
			a.reinject(&r.Key)
		}
		return
	}
	if a.missing.again(&r.Key) < missedOften {
		return
	}
	if r.Version.Clock < conntable.LiveClock {
		return // only a found entry: let it expire
	}
	if !e.passedHere(r) {
		// The connection has just moved here, and the kernel never had it. So the
		// injection cannot overwrite newer state.
		if e.held(r) {
			a.held++
		} else {
			a.reinject(&r.Key)
		}
		return
	}
	e.announceEnd(r)
	a.add(&a.counts.Gone)
}

// tellable reports whether the kernel's sync threads report entries in k's state
// (net/netfilter/ipvs/ip_vs_sync.c, ip_vs_sync_conn_needed).
func tellable(k *Entry) bool {
	if k.Template {
		return true
	}
	switch k.Protocol {
	case kernelsync.ProtoTCP:
		return 1<<k.State&(1<<1|1<<4|1<<5|1<<6|1<<7) != 0 // ESTABLISHED, FIN_WAIT, TIME_WAIT, CLOSE, CLOSE_WAIT
	case kernelsync.ProtoSCTP:
		return 1<<k.State&(1<<8|1<<9|1<<10|1<<11|1<<13) != 0 // ESTABLISHED, SHUTDOWN_..., CLOSED
	}
	return true
}

// suspects counts the consecutive passes in which a key was suspect.
type suspects struct {
	before, now map[conntable.Key]int
}

func newSuspects() *suspects { return &suspects{now: map[conntable.Key]int{}} }

// turn begins a pass.
func (s *suspects) turn() { s.before, s.now = s.now, map[conntable.Key]int{} }

// again records k for this pass, and returns its count.
func (s *suspects) again(k *conntable.Key) int {
	n := s.before[*k] + 1
	if len(s.now) < maxSuspects {
		s.now[*k] = n
	}
	return n
}

const (
	// exact is the tolerance between the mirror's and the kernel's deadlines. The
	// kernel reports whole seconds, and forKernel rounds up.
	exact = 3 * time.Second
	// dying is the remaining time up to which an entry is not worth repairing.
	dying = 3 * time.Second
)

// maxSuspects bounds the entries remembered from one pass to the next. Further
// ones wait for a later pass.
const maxSuspects = 1 << 16
