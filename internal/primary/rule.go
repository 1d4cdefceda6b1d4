package primary

import (
	"cmp"
	"slices"
	"time"
)

const (
	// demotionTime is for how long a holder's database must listen and fail its check to count as
	// demoted. A database that shuts down or is busy does the same for a moment.
	demotionTime = 5 * time.Second
	// switchoverTime is how soon after a promotion the holder's demotion belongs to the same switchover.
	// Redis Sentinel takes about ten seconds. Later the holder has stored too much that the other lacks.
	switchoverTime = time.Minute
	// replacementTime is how long a holder must have been without the share until it may have been
	// replaced. Its partner's failure can close it for a moment, and must not make it wait.
	replacementTime = 5 * time.Second
)

// A Rule follows one director. Its times are readings of one clock. The zero Rule is that of a New
// director without a result.
type Rule struct {
	record Record
	// hasDisk is set once a record has been read or written.
	hasDisk bool
	// isTermUnstored is set from the beginning of a term until the attempt to store it has ended.
	isTermUnstored bool

	result Result
	// resultSince is when the outcome or the run last changed.
	resultSince time.Duration
	// isPromoted is set while the tracker passes, with the same run with which this director was a Replica.
	isPromoted bool
	// lastServedAt is when this process last had the share in the present term, or 0.
	lastServedAt time.Duration
	isWaiting    bool
	isDemoted    bool
	// usedMoveID is the last move that has had its effect.
	usedMoveID uint32
}

// Restore continues with the record of an earlier process.
func (r *Rule) Restore(record Record) {
	r.record = record
	r.hasDisk = true
}

// Record returns what the director must store. The caller answers each change with NoteStored.
func (r *Rule) Record() Record { return r.record }

// NoteStored records that the attempt to store a record has ended. After a failure the director serves
// all the same, since a full disk must not stop a failover.
func (r *Rule) NoteStored(record Record, hasSucceeded bool) {
	r.hasDisk = r.hasDisk || hasSucceeded
	if record.Role == Holder && record.Term == r.record.Term {
		r.isTermUnstored = false
	}
}

// SetResult applies the tracker's result.
func (r *Rule) SetResult(now time.Duration, result Result) {
	previous := r.result
	r.result = result
	if result.Outcome == previous.Outcome && result.Run == previous.Run {
		return
	}
	r.resultSince = now
	r.isPromoted = result.Outcome == Passes && r.record.Role == Replica && result.Run.ID == r.record.RunID
	if result.Outcome == Passes {
		r.record.HasListener = result.Run.Listens
	}
}

// Report returns what the director announces.
func (r *Rule) Report() Report {
	if !r.hasDisk {
		return Report{State: r.state()}
	}
	return Report{State: r.state(), HasTerm: true, Term: r.record.Term, IsHolder: r.record.Role == Holder, IsDemoted: r.isDemoted}
}

func (r *Rule) state() State {
	switch {
	case r.result.Outcome == NoOutcome:
		return Untracked
	case r.result.Outcome != Passes:
		return Standby
	case r.record.Role == Outdated:
		return Second
	case r.isWaiting:
		return Waiting
	}
	return Primary
}

// Decide brings the record up to date, and reports whether the director may have the share. Without a
// result it may: a starting director waits for its trackers anyway, and a reload must not close the owner.
func (r *Rule) Decide(now time.Duration, s Situation) (mayServe bool) {
	if r.result.Outcome == NoOutcome {
		return true
	}
	r.learnTerms(s)
	switch r.result.Outcome {
	case Passes:
		r.judgePrimary(now, s)
	case Fails:
		r.judgeStandby(now, s)
	}
	r.isWaiting = false
	r.isDemoted = false
	if r.record.Role != Holder {
		return false
	}
	r.updateHolder(now, s)
	return r.state() == Primary && (s.HasShare || !r.isTermUnstored)
}

// learnTerms ends this director's claim if another director has as good a one.
func (r *Rule) learnTerms(s Situation) {
	for _, p := range s.Peers {
		switch {
		case !p.IsVerified:
		case p.Term > r.record.Term:
			r.giveUpTerm(p.Term)
		case p.Term == r.record.Term && p.IsHolder && r.record.Role == Holder:
			// The next term has no holder. So the peer stops too, even if it never hears this director's claim.
			r.giveUpTerm(p.Term + 1)
		}
	}
	owner := slices.IndexFunc(s.Peers, Peer.servesWithoutTerm)
	hasBetterClaim := s.MoveID != 0 || s.HasShare && r.record.Term > 0
	if owner < 0 || hasBetterClaim {
		return
	}
	// That owner will begin without a record, and any term would then count against it.
	r.record.Term = 0
	if s.Peers[owner].isPrimary() {
		r.giveUpTerm(0)
	}
}

// giveUpTerm continues with a term that this director does not hold.
func (r *Rule) giveUpTerm(next uint32) {
	r.record.Term = next
	if r.record.Role != Replica {
		r.record.Role = Outdated
	}
}

// judgeStandby finds out whether a director whose check fails is a replica.
//
// BUG(primary): A replica that restarts as a primary counts as promoted if it listens and fails its check
// while it starts. Patroni's promotion right after a boot looks just the same, and must count.
//
// BUG(primary): If the share names no port, or only a pooler's, a stopped former primary counts as a replica.
// Whoever starts that database while the holder is off has promoted it, and its old data gets the next term.
func (r *Rule) judgeStandby(now time.Duration, s Situation) {
	hearsHolder := slices.ContainsFunc(s.Peers, func(p Peer) bool { return p.serves() && p.Term == r.record.Term })
	// A former primary also fails its check while it is down, recovers or shuts down. Without a listener
	// nothing tells those from a replica.
	isReplica := !r.record.HasListener || r.result.Replicates || r.hasLongFailedWithoutRestart(now)
	if hearsHolder && isReplica {
		r.record.Role = Replica
	}
	if r.record.Role == Replica {
		r.record.RunID = r.result.Run.ID
	}
}

// hasLongFailedWithoutRestart reports whether the run that has passed as a primary has been demoted.
func (r *Rule) hasLongFailedWithoutRestart(now time.Duration) bool {
	isSameRun := r.result.Run.Listens && r.result.Run.ID == r.record.RunID
	return r.result.Outcome == Fails && isSameRun && now-r.resultSince >= demotionTime
}

// judgePrimary finds out whether a director whose check passes begins a term, or is outdated.
func (r *Rule) judgePrimary(now time.Duration, s Situation) {
	if s.MoveID != 0 && s.MoveID != r.usedMoveID {
		r.usedMoveID = s.MoveID
		if r.record.Role != Holder || !s.HasShare {
			// The operator vouches for this director's data. If an unheard one was promoted, the terms will be equal.
			r.beginTerm(r.record.Term + 1)
			// Version 0.6.0 cancels a move to a director that does not accept the share at once.
			r.isTermUnstored = !slices.ContainsFunc(s.Peers, Peer.servesWithoutTerm)
		}
		return
	}
	mayBeginTerm := s.CanServe && !slices.ContainsFunc(s.Peers, Peer.isPrimary)
	hasOwnerPassedSince := slices.ContainsFunc(s.Peers, func(p Peer) bool { return p.serves() && p.CheckedAt > r.resultSince })
	switch role := r.record.Role; {
	case role == Holder:
	case role == Outdated:
		r.record.RunID = r.result.Run.ID
		if mayBeginTerm && r.isSwitchoverComplete(now, s) {
			r.beginTerm(r.record.Term + 1)
		}
	case role == Replica && !r.isPromoted:
		// The database has restarted as a primary, which nobody need have meant.
		r.record.Role = Outdated
	case hasOwnerPassedSince:
		r.record.Role = Outdated
	case role == Replica && mayBeginTerm:
		r.beginTerm(r.record.Term + 1)
	case role == New && (mayBeginTerm || s.HasShare):
		r.beginTerm(0)
	}
}

// isSwitchoverComplete reports whether this director was promoted first, and the holder demoted afterwards.
//
// BUG(primary): Behind a proxy on the director, whose socket outlives the database, a restart looks like a
// promotion and a stop like a demotion. If the standby restarts as a primary there, and the holder stops
// within switchoverTime, the share goes to the standby.
func (r *Rule) isSwitchoverComplete(now time.Duration, s Situation) bool {
	isHolderDemoted := slices.ContainsFunc(s.Peers, func(p Peer) bool { return p.IsVerified && p.IsDemoted && p.Term == r.record.Term })
	return isHolderDemoted && r.isPromoted && now-r.resultSince < switchoverTime
}

func (r *Rule) beginTerm(term uint32) {
	r.record.Term = term
	r.record.Role = Holder
	r.record.RunID = r.result.Run.ID
	r.record.Partners = 0
	r.lastServedAt = 0
	r.isTermUnstored = true
	r.isPromoted = false
}

// updateHolder keeps the facts that concern only the holder of the term.
//
// BUG(primary): A holder whose database has run on does not wait after a start of saru, so that saru can be
// restarted freely. If a replica was promoted and switched off while saru was down, the holder serves
// outdated data until that host is back.
func (r *Rule) updateHolder(now time.Duration, s Situation) {
	heard := 0
	haveAllTerms := r.hasDisk
	for _, p := range s.Peers {
		if p.IsVerified {
			heard++
			haveAllTerms = haveAllTerms && p.HasTerm
		}
	}
	if r.record.Term == 0 && heard > 0 && haveAllTerms {
		r.record.Term = 1
	}
	r.record.Partners = max(r.record.Partners, heard)

	switch {
	case r.result.Outcome != Passes:
		r.isDemoted = r.result.Replicates || r.hasLongFailedWithoutRestart(now)
	case s.HasShare:
		// A primary that has served without a partner need not wait for that partner after a restart.
		r.record.Partners = heard
		r.lastServedAt = now
		r.record.RunID = r.result.Run.ID
	case heard == r.record.Partners:
		r.record.RunID = r.result.Run.ID
	default:
		if r.lastServedAt != 0 && now-r.lastServedAt > replacementTime {
			// Without its link or its majority the holder was as absent as in a reboot.
			r.record.RunID = 0
		}
		r.isWaiting = r.result.Run.ID != r.record.RunID
	}
}

// CompareClaims is positive if a director with report a keeps the share against one with b, when both have
// it after a split. It is negative if b keeps it, and 0 if the reports do not decide.
func CompareClaims(a, b Report) int {
	if a.HasTerm && b.HasTerm && a.Term != b.Term {
		return cmp.Compare(a.Term, b.Term)
	}
	switch {
	case a.State == Primary && b.State == Second:
		return 1
	case a.State == Second && b.State == Primary:
		return -1
	}
	return 0
}
