package core

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	"saru/health"
	"saru/internal/base/printable"
	"saru/internal/check/clientpath"
)

// A verdict's value is a byte of these flags, then the cause.
const (
	verdictFlagUp = 1 << iota
	// verdictFlagFirst is set if the check had no verdict before.
	verdictFlagFirst
	// verdictFlagHadTraffic is set if the server had traffic before.
	verdictFlagHadTraffic
	// verdictFlagUnconfirmed is set on a failure of a server in use that no second director has
	// confirmed.
	verdictFlagUnconfirmed
	// verdictFlagTied is set if the verdict won a tie.
	verdictFlagTied

	maxCauseSize = 120 // bytes

	// maxInconclusiveRuns is the number of inconclusive runs in a row after which a director
	// counts as unable to run a check. A single one may be a stall.
	maxInconclusiveRuns = 2
)

// A CheckResult is the outcome of one run of a check.
type CheckResult struct {
	CheckID health.TargetCheckID
	// Status is Unknown if this machine could not run the check.
	Status    health.Status
	StartedAt time.Time
	// WasRunOnDemand is true if the run answers a call of Options.RunCheckNow.
	WasRunOnDemand bool
	// DidServerAnswer is true if the server sent something.
	DidServerAnswer bool
	// CannotConnect is true if the check's port was closed or out of reach.
	CannotConnect bool
	// IsServerFull is true if the run has failed because a database had no free connection.
	IsServerFull bool
	// IsServerUnverified is true if the check has kept its secret from a server that is alive. Status
	// is then Unknown. IsServerVerified is true if the server has shown that it may have the secret.
	IsServerUnverified, IsServerVerified bool
	// IsProgramRefused is true if the check's program was not run as root. Status is then Unknown.
	IsProgramRefused bool

	Cause, Output string
	ExitStatus    int
	// Shortage is the kind of resource that this machine lacked, or "".
	Shortage string
}

// A checkState is this director's knowledge of one health.TargetCheck.
type checkState struct {
	*health.TargetCheck
	// sharedID is the check's ID in datagrams. See ConfigIdentity.
	sharedID health.TargetCheckID
	// isLoopback is true if the check goes to a loopback address, so that each director has
	// its own verdict.
	isLoopback       bool
	dependentServers []dependentServer
	loadGauges       []*loadGauge

	// verdict is the version of the verdict's record that is in effect.
	verdict record
	tracker health.Tracker
	// localStatus is the status that this director's own results call for, after fall failures or
	// rise passes in a row. It is Unknown if they are mixed.
	localStatus      health.Status
	lastResult       health.Status
	lastCause        string
	lastResultAt     time.Time
	isolationGuard   isolationGuard
	inquiry          inquiry
	otherServerProof otherServerProof
	// lastRunStartedAt is when the run with lastResult began. sameResultSince is when the first of
	// the consecutive runs with that result ended.
	lastRunStartedAt, sameResultSince time.Time
	// didServerAnswer is true if the server sent something in the latest run.
	didServerAnswer bool
	symptoms        symptomCounts
	verification    verification

	// inconclusiveRuns counts the latest consecutive inconclusive runs.
	inconclusiveRuns int
	// inconclusiveCause and shortage are those of the latest inconclusive run.
	inconclusiveCause, shortage string
	consecutivePasses           int
	// passesSinceDoubt counts those of the consecutive passes that came after markVerdictStale.
	passesSinceDoubt int

	// peersUnableToReadLoad has the peers that cannot read the check's load, each with the time until
	// which that holds.
	peersUnableToReadLoad map[netip.AddrPort]time.Time

	openPoll *poll
	// consecutiveLostPolls counts the polls that this director has lost in a row.
	consecutiveLostPolls int
	// isVerdictTied is true if the verdict was reached with as many votes against it as for
	// it.
	isVerdictTied bool
	nextPollAt    time.Time
	// failsOnlyHere is true if the check's runs fail on this director alone.
	failsOnlyHere bool
	// isMissConfirmed is true if that has lasted for lostPollsToConfirmMiss polls.
	isMissConfirmed bool
	// hasOnlyYielded is true if the latest lost poll had a majority, and yielded to a pass.
	hasOnlyYielded bool
}

// A dependentServer is a real server whose health depends on a check.
type dependentServer struct {
	service *serviceState
	server  *health.Server
}

func (s dependentServer) member() health.Member {
	return health.Member{Service: s.service.ID, Server: s.server.Addr}
}

func (s *checkState) verdictKey() Key { return Key{Kind: kindVerdict, ID: s.sharedID} }

// IsLoopbackCheck reports whether a check tests a different machine on each director, as a check of
// 127.0.0.1 does. Each director then has its own verdict and load.
func IsLoopbackCheck(p *health.TargetCheck) bool { return p.Target.Addr().IsLoopback() }

// isUnrunnable reports whether this director cannot run s, for lack of a program, a file or
// descriptors. The director then abstains from polls on s.
func (s *checkState) isUnrunnable() bool { return s.inconclusiveRuns >= maxInconclusiveRuns }

// isUnrunnableByLocalFault leaves out the checks that cannot verify their server, which have their own report.
func (s *checkState) isUnrunnableByLocalFault() bool { return s.isUnrunnable() && !s.isUnverified() }

func (s *checkState) verdictStatus() health.Status { return s.tracker.Verdict().Status }

func (c *Core) hasUnconfirmedFailure(p *checkState) bool { return c.unconfirmedFailures[p.ID] > 0 }

func (s *checkState) isAgent() bool {
	_, is := s.Check.Protocol.(*health.Agent)
	return is
}

// ReportResult handles the result of a run. It may change r.
func (c *Core) ReportResult(r *CheckResult, now time.Time) {
	p := c.checksByID[r.CheckID]
	if p != nil {
		c.recordVerification(p, r)
	}
	passed := r.Status == health.Up
	if r.DidServerAnswer && p != nil {
		c.recordServerAnswer(p, r.StartedAt)
	} else if passed && c.gatewayCheck != nil && r.CheckID == c.gatewayCheck.ID {
		c.recordNetworkAnswer(c.gatewayCheck, r.StartedAt)
	}
	if p == nil {
		return
	}
	if r.IsServerUnverified {
		c.requestProblemWarning(now)
	}
	// All directors may refuse the same program, and a reboot must not leave them without servers.
	// Such a run shows no load, so passed stays false.
	if r.IsProgramRefused && p.verdictStatus() == health.Unknown && c.doesUnverifiedRunPass(p) {
		r.Status = health.Up
		r.Cause = ""
	}
	// A primary that is full has not said that its role has changed. A failure would reset all its
	// sessions, and no other server could take them.
	isConclusive := r.Status != health.Unknown
	if r.IsServerFull && p.checksChosenPrimary() {
		isConclusive = false
	}
	if isConclusive {
		p.inconclusiveRuns = 0
	} else {
		p.inconclusiveRuns++
		p.inconclusiveCause, p.shortage = r.Cause, r.Shortage
		if p.isUnrunnable() {
			c.requestProblemWarning(now)
		}
	}
	lacksLoad := r.Status == health.Down && len(p.loadGauges) > 0
	hasNoResultForPeers := p.isUnrunnable() || p.isLoopback || lacksLoad
	if !r.WasRunOnDemand && hasNoResultForPeers {
		c.announceNoResult(p, now)
	}
	if passed && c.isStartupDone {
		c.measureLoad(p, r, now)
	}
	if isConclusive && !p.isAgent() {
		c.updateLocalStatus(p, r, now)
	}
}

// leavesVerdictToOwner reports whether this director neither votes on the check nor opens polls. Under full NAT, only
// the active director can see that a server ignores the source address. A standby's run passes without a reply
// instead, which must neither outvote that failure nor end it.
//
// BUG(fullnat): If share.local changes from "owner" while a server has this failure, no director can test the
// server any more, so it stays down.
func (s *checkState) leavesVerdictToOwner() bool {
	if !s.hasPassedBySilence() || !clientpath.TestsNATSource(s.TargetCheck) {
		return false
	}
	return s.verdictStatus() == health.Up || strings.HasSuffix(s.verdict.value, string(clientpath.IgnoresSourceOfFullNAT))
}

// announceNoResult informs the voters that this director has no result of p for them, so that
// another director takes over publishing the server's load. A director of version 0.2.0 leaves
// most checks to two other directors, and begins to run the check itself on this notice. So it
// gets no notice for agents, or for a run that merely failed.
func (c *Core) announceNoResult(p *checkState, now time.Time) {
	needsReader := len(p.loadGauges) > 0 && !p.isLoopback
	needsOwner := !p.isAgent() && (p.isUnrunnable() || p.isLoopback)
	for _, to := range c.voters {
		needsNotice := needsOwner
		if to.RunsAllChecks {
			needsNotice = needsReader
		}
		if to != c.self && needsNotice {
			c.queueItem(to, Ballot{Probe: p.sharedID, CannotRunCheck: true}.AppendQuestion(c.itemBuffer[:0]), now)
		}
	}
}

// updateLocalStatus counts a pass or a failure towards the check's rise or fall, and opens a poll
// if this director's view then differs from the verdict.
func (c *Core) updateLocalStatus(p *checkState, r *CheckResult, now time.Time) {
	passed := r.Status == health.Up
	if r.Status != p.lastResult {
		p.isolationGuard = isolationGuard{}
		p.inquiry = inquiry{}
		p.otherServerProof = otherServerProof{}
		p.consecutivePasses = 0
		p.passesSinceDoubt = 0
		p.sameResultSince = now
		p.resetPolls()
	}
	p.lastResult = r.Status
	p.lastResultAt = now
	p.lastRunStartedAt = r.StartedAt
	p.didServerAnswer = r.DidServerAnswer
	p.symptoms.add(r)
	c.updateSymptoms(p)
	if !passed || !p.failsOnlyHere {
		p.lastCause = r.Cause
	}
	if passed {
		p.consecutivePasses++
		c.countPassAgainstDoubt(p)
		c.setFailingOnlyHere(p, p.failsOnlyHere && p.consecutivePasses < p.Check.Rise)
	} else if p.failsOnlyHere {
		c.requestProblemWarning(now)
	}
	if !passed {
		c.recordFailureInGuard(p, r.StartedAt, now)
	}
	p.localStatus = p.tracker.Observe(p.Check, passed, now)
	if p.localStatus != r.Status {
		p.localStatus = health.Unknown
	}
	if !passed {
		p.otherServerProof.recordFailure(r.StartedAt, now, c.lastServerAnswerAt)
		c.recordFailureInInquiry(p, r.StartedAt, now)
		c.announceRetry(p, now)
	}
	c.openPollIfNeeded(p, now)
	c.reportRunToChoices(p)
}

// decideVerdict makes this director's finding the verdict, with the given votes.
func (c *Core) decideVerdict(p *checkState, yes, no int, now time.Time) {
	old, up := p.tracker.Verdict(), p.localStatus == health.Up
	first := old.Status == health.Unknown
	inUse := old.Status == health.Up || first && slices.ContainsFunc(p.dependentServers, func(u dependentServer) bool { return c.state.Adopted[u.member()] > 0 })
	flags := packFlags(up, first, inUse, yes == 1 && inUse && !up, yes == no)
	cause := strings.ToValidUTF8(p.lastCause[:min(len(p.lastCause), maxCauseSize)], "")

	r := record{Key: p.verdictKey(), precedence: precedenceNormal, value: string([]byte{flags}) + cause, writtenAt: now}
	// A failure that a second director has only now confirmed keeps its original time.
	if old.Status == p.localStatus {
		r.writtenAt = old.Since
	}
	if !up && c.isAlone() {
		r.precedence = precedenceIsolated
	}
	c.counters.VerdictsDecided++
	if p.isLoopback {
		r.serial = c.counters.VerdictsDecided
		c.adoptVerdict(p, r)
	} else {
		c.publishRecord(r, now)
	}
}

// markVerdictStale lets any peer's verdict on p replace this director's.
func (c *Core) markVerdictStale(p *checkState) {
	p.passesSinceDoubt = 0
	if r := c.store.records[p.verdictKey()]; r != nil && r.precedence != precedenceStale {
		c.store.put(record{r.Key, precedenceStale, r.serial, r.value, r.writtenAt})
	}
}

// countPassAgainstDoubt gives a stale pass its precedence back once rise runs have confirmed it. If
// all directors have marked it, nothing else would, and it would lose against the failures of any
// later split. The first run does not count, because it may have begun before the mark.
func (c *Core) countPassAgainstDoubt(p *checkState) {
	p.passesSinceDoubt++
	if p.passesSinceDoubt <= p.Check.Rise || !p.isUpForGroup() {
		return
	}
	if r := c.store.records[p.verdictKey()]; r != nil && r.precedence == precedenceStale {
		c.store.put(record{r.Key, precedenceNormal, r.serial, r.value, r.writtenAt})
	}
}

func (c *Core) applyVerdict(r *record) bool {
	p := c.findCheck(r.ID)
	if p == nil || p.verdictKey() != r.Key || r.value == "" {
		return false
	}
	// Only version 0.2.0 sends a verdict on a loopback check. It has no effect here, and is
	// stored only to keep the directors' checksums equal.
	if !p.isLoopback {
		c.adoptVerdict(p, *r)
	}
	return true
}

func (c *Core) adoptVerdict(p *checkState, r record) {
	p.verdict = r
	flags := r.value[0]
	v := health.Verdict{Status: health.Down, Since: r.writtenAt, First: flags&verdictFlagFirst != 0}
	p.isVerdictTied = flags&verdictFlagTied != 0
	delete(c.unconfirmedFailures, p.ID)
	if flags&verdictFlagUp != 0 {
		v.Status = health.Up
	} else if flags&verdictFlagUnconfirmed != 0 {
		c.unconfirmedFailures[p.ID] = r.serial
	}
	if v.Status != p.verdictStatus() {
		c.addEvent(VerdictEvent{p.TargetCheck, v.Status, printable.Line(r.value[1:], '?'), r.writtenAt, p.verdictStatus() == health.Unknown, p.mayFailNormally()})
		// A peer that fails a server which is alive here may have got a wrong answer.
		if v.Status == health.Down && !p.verification.hasFailedEarly {
			p.verification.isInDoubt = true
		}
		p.resetPolls()
		p.inquiry = inquiry{}
		p.otherServerProof = otherServerProof{}
		p.localStatus = health.Unknown
		p.failsOnlyHere = false
		c.isReachabilityStale = true
	}
	p.tracker.Adopt(p.Check, v)

	// A server that already had traffic needs no slow start. The directors' kernels may differ
	// on that, so all follow the flag that the deciding director has set.
	v.First = false
	if v.Status == health.Up && flags&verdictFlagHadTraffic != 0 {
		v.Since = time.Time{}
	}
	c.state.Verdicts[p.ID] = v
	c.updateSymptoms(p)
	for _, u := range p.dependentServers {
		c.invalidateEntry(u.service)
	}
}
