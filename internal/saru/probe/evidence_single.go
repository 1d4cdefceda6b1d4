package probe

import (
	"slices"
	"time"
)

// A ListenerState says whether a server on this director listens on a probed port.
type ListenerState uint8

// The values of ListenerState. It is ListenerUnknown if the directors are not the servers.
const (
	ListenerUnknown ListenerState = iota
	NotListening
	Listening
)

// A SingleModeDirector is a director that is heard, as its heartbeats and its notice describe it.
type SingleModeDirector struct {
	Name     string
	HasShare bool
	// IsHealthy means that the director is ready, and neither degraded nor drained.
	IsHealthy bool
	// HasOutage means that the director announces that it serves no client, for any reason.
	HasOutage bool
	Notice    OwnerNotice
}

// A SingleModeInput is all that a SingleModeBreaker decides by.
type SingleModeInput struct {
	// Name is this director's name.
	Name string
	// Directors includes this director, whose Notice is ignored.
	Directors []SingleModeDirector
	// ReportsByPath has the directors' reports for each of at most eight paths, such as IPv4
	// or IPv6. A path has the same index on all directors.
	ReportsByPath []map[string]Report
	// ProbeInterval is the time between two probes of one director.
	ProbeInterval time.Duration

	Listener ListenerState
	// MayStartServer means that a program of the operator may start the server when this
	// director gets the share. A standby need not listen then.
	MayStartServer bool
	// HasOnlyResources means that all such programs are resources, which are stopped on a standby.
	HasOnlyResources bool
	// IsStartingServer means that such a program runs, or waits for its turn.
	IsStartingServer bool
	// AreProgramsStopped means that nothing runs here that such a program has started.
	AreProgramsStopped bool
	// HasOtherFault means that another detector has degraded this director.
	HasOtherFault bool
	// HasFirewallChanged means that this director's firewall is not the one with which it last failed.
	HasFirewallChanged bool
}

// ProbeInterval returns the usual time between two probes of one director.
func (sc *Scheduler) ProbeInterval() time.Duration { return sc.roundInterval }

// An ownerResult sums up the probes through the owner, on all paths that count.
type ownerResult uint8

const (
	// ownerUndecided means that there is no owner, that it is too early to judge the owner, or
	// that only some of the last probes failed.
	ownerUndecided ownerResult = iota
	// ownerNotProbed means that no probe shows whether the owner serves.
	ownerNotProbed
	ownerAnswered
	// ownerPartlyAnswered means that probes fail on one path, and are answered on another.
	ownerPartlyAnswered
	ownerUnanswered
)

// Views from before a change, such as a new owner, are replaced after two rounds of probes and
// staleViewTime. A server that a program has started gets serverWarmUpTime more to listen.
const (
	staleViewTime    = 2 * time.Second
	serverWarmUpTime = 2 * time.Second
)

// serverEndsWithin is how long a server may still listen after the program that stopped it.
const serverEndsWithin = 3 * time.Second

// An ownerEvidence turns a SingleModeBreaker's inputs into the conditions of its transitions.
type ownerEvidence struct {
	// owner is the director that has the share, or the zero value.
	owner   SingleModeDirector
	isOwner bool
	// hasWorkingOwner means that another director has the share, and no outage. It keeps its value
	// while the share moves.
	hasWorkingOwner bool
	// hasFitStandby means that a director without any known failure could take the share.
	hasFitStandby bool
	// partlyFailedStandbys counts the other standbys that wait after a failure on some paths only.
	partlyFailedStandbys int
	// lastPartialFailureAt is when that count last rose.
	lastPartialFailureAt time.Duration

	ownNotice OwnerNotice

	// answeredPaths has a bit for each path on which a probe was ever answered, as far as any
	// director remembers. So the knowledge outlasts a restart.
	answeredPaths uint8
	// judgeOwnerFrom is the time from which the views show the owner as it is now.
	judgeOwnerFrom time.Duration
	result         ownerResult
	// isSometimesAnswered means that some of the last probes were answered on every path that counts.
	isSometimesAnswered bool
	// lastBlamelessAt is when the result last did not call for a move.
	lastBlamelessAt time.Duration
	// lastUnansweredAt is when the result was last another than ownerAnswered.
	lastUnansweredAt time.Duration
	// hasOwnerFailedInPlace means that the owner has been OwnerFailed, and kept the share.
	hasOwnerFailedInPlace bool

	// lastListenedAt is when this director's server was last not known to be down.
	lastListenedAt time.Duration
	// needsListener means that some director's server has listened. Clients may also be served
	// without a listener, as by DNAT to a container.
	needsListener bool
	// servesWithoutListener means that this director was answered while nothing listened here.
	servesWithoutListener bool
	// listensWithoutPrograms means that this director's server listened when its programs were
	// last stopped. peerListensWithoutPrograms means the same of another director. The programs do
	// not start the server then, so a standby must listen too.
	listensWithoutPrograms, peerListensWithoutPrograms bool
	// hasListeningFitPeer means that such another director still listens, and has not failed.
	hasListeningFitPeer bool
	// hasListenedWithoutPrograms means that listensWithoutPrograms was ever set.
	hasListenedWithoutPrograms bool
	// lackedListenerAsStandby means that nothing listened here when this director last stood by.
	lackedListenerAsStandby bool
	// programsStartServer means that some director's server began to listen as that director got
	// the share. This mostly outranks a server that listens without the programs, which may have
	// been started by hand or be left over from an earlier run of saru.
	programsStartServer bool
	// programsRanAt is when AreProgramsStopped was last false.
	programsRanAt time.Duration
}

func (e *ownerEvidence) update(now time.Duration, in *SingleModeInput) {
	previous := e.owner
	if !in.AreProgramsStopped {
		e.programsRanAt = now
	} else if now-e.programsRanAt >= serverEndsWithin {
		e.listensWithoutPrograms = in.Listener == Listening
		e.hasListenedWithoutPrograms = e.hasListenedWithoutPrograms || e.listensWithoutPrograms
	}
	partlyFailedBefore := e.partlyFailedStandbys
	e.readDirectors(in)
	if e.owner.Name != "" {
		e.hasWorkingOwner = !e.isOwner && !e.owner.HasOutage
	}
	if e.partlyFailedStandbys > partlyFailedBefore {
		e.lastPartialFailureAt = now
	}
	if e.owner.Name != previous.Name {
		e.hasOwnerFailedInPlace, e.judgeOwnerFrom = false, 0
	}
	viewDelay := staleViewTime + 2*in.ProbeInterval
	e.result = e.sumUpProbes(in.ReportsByPath)
	if e.owner.Notice.IsStartingServer {
		// A server that answers already does not depend on the program.
		e.judgeOwnerFrom = now + viewDelay
		if e.result != ownerAnswered {
			e.judgeOwnerFrom += serverWarmUpTime
		}
	} else if e.owner.Name != previous.Name || e.owner.Notice.IsListening && !previous.Notice.IsListening {
		e.judgeOwnerFrom = max(e.judgeOwnerFrom, now+viewDelay)
	}
	if e.owner.Name == "" || now < e.judgeOwnerFrom {
		e.result = ownerUndecided
	} else if e.doProbesMissOutage() {
		e.result = ownerNotProbed
	} else if e.result == ownerNotProbed && e.isOwner && e.hasLostListener(now, in) {
		// The programs have had their time to start the server. The last director has no prober.
		e.result = ownerUnanswered
	}
	if !e.isOwner {
		e.lackedListenerAsStandby = in.Listener == NotListening
	} else if e.lackedListenerAsStandby && in.MayStartServer && in.Listener == Listening && now < e.judgeOwnerFrom {
		e.programsStartServer = true
	}
	// A move for one path is worth it only if the next owner may be answered on all.
	isMoveWorthwhile := e.result == ownerUnanswered || e.result == ownerPartlyAnswered && e.hasFitStandby
	if !isMoveWorthwhile || !e.isOwner {
		e.lastBlamelessAt = now
	}
	if e.result != ownerAnswered {
		e.lastUnansweredAt = now
	}
	e.hasOwnerFailedInPlace = e.hasOwnerFailedInPlace || e.result == ownerUnanswered && e.owner.Notice.State == OwnerFailed
	if in.Listener != NotListening {
		e.lastListenedAt, e.servesWithoutListener = now, false
	} else if e.isOwner && e.result == ownerAnswered && now-e.lastListenedAt >= 2*viewDelay {
		e.servesWithoutListener = true
	}
}

// doProbesMissOutage reports whether another director has the share, and serves nobody for a
// reason that the probes do not show. A closed port replies without any real server.
func (e *ownerEvidence) doProbesMissOutage() bool {
	return !e.isOwner && e.owner.HasOutage && e.owner.Notice.State.Allowance() == FullShare && e.result != ownerUnanswered
}

// readDirectors finds the owner, and takes over what the other directors know.
func (e *ownerEvidence) readDirectors(in *SingleModeInput) {
	e.ownNotice = OwnerNotice{IsListening: in.Listener == Listening, IsStartingServer: in.IsStartingServer, ListensWithoutPrograms: e.listensWithoutPrograms}
	e.peerListensWithoutPrograms = false
	e.hasListeningFitPeer = false
	e.owner = SingleModeDirector{}
	e.isOwner = false
	e.hasFitStandby = false
	e.partlyFailedStandbys = 0
	for _, d := range in.Directors {
		isSelf := d.Name == in.Name
		if isSelf {
			d.Notice = e.ownNotice
		}
		if d.HasShare && !e.isOwner {
			e.owner, e.isOwner = d, isSelf
		}
		e.hasFitStandby = e.hasFitStandby || !isSelf && d.IsHealthy && d.Notice.State == OwnerFit
		if !d.HasShare && d.Notice.FailedInPart {
			e.partlyFailedStandbys++
		}
		e.needsListener = e.needsListener || d.Notice.IsListening
		// That server may have been started by hand, so it keeps nobody out once its director has failed.
		if !isSelf && d.Notice.ListensWithoutPrograms && d.Notice.State.Allowance() == FullShare {
			e.peerListensWithoutPrograms = true
			e.hasListeningFitPeer = e.hasListeningFitPeer || d.Notice.State == OwnerFit && d.Notice.IsListening
		}
		e.programsStartServer = e.programsStartServer || d.Notice.ProgramsStartServer
		e.answeredPaths |= d.Notice.AnsweredPaths
	}
}

// sumUpProbes returns the result of the probes through the owner, and notes the paths on which
// they are answered. A path counts only once it was answered: clients may not use it, or a
// firewall may keep only the probes out. But an owner that refuses on every path has no such
// firewall, and serves nobody.
func (e *ownerEvidence) sumUpProbes(reportsByPath []map[string]Report) ownerResult {
	var probed, answered, doubtful, failing, refusing uint8
	for i, reports := range reportsByPath {
		a, path := combineViews(e.owner.Name, reports), uint8(1)<<i
		// A director that hears nobody on the LAN gets no answer through any owner.
		if !slices.ContainsFunc(a.Reporters, func(by string) bool { return reports[by].LANReach != HearsNoLANHost }) {
			continue
		}
		probed |= path
		switch a.View {
		case ViewServing:
			answered |= path
		case ViewDoubtful:
			doubtful |= path
		case ViewRefusing:
			failing, refusing = failing|path, refusing|path
		case ViewNoRealServer, ViewSilent:
			failing |= path
		}
	}
	e.answeredPaths |= answered
	counted := probed & e.answeredPaths
	if e.answeredPaths == 0 && refusing == probed {
		counted = probed
	}
	e.isSometimesAnswered = counted != 0 && counted&^(answered|doubtful) == 0
	switch {
	case counted == 0:
		return ownerNotProbed
	case counted == answered:
		return ownerAnswered
	case counted&failing == 0:
		return ownerUndecided
	case answered|doubtful != 0:
		return ownerPartlyAnswered
	}
	return ownerUnanswered
}

// isServerDown reports whether clients would be refused here for lack of a listener. A standby
// that has just started assumes that it needs one. It could otherwise take the share before it
// has learnt that the owner has a listener.
func (e *ownerEvidence) isServerDown(now time.Duration, in *SingleModeInput) bool {
	needsListener := e.needsListener || now < noticesArriveWithin && !e.isOwner
	mayStartServer := in.MayStartServer && !e.runsServerWithoutPrograms(in)
	return in.Listener == NotListening && needsListener && !mayStartServer && !e.servesWithoutListener
}

// runsServerWithoutPrograms reports whether the server is known to run without the share, so that
// the programs would not start it. That counts only while another director may serve: an owner that
// has not failed, or a fit one that listens. Otherwise this director's programs are worth a try.
func (e *ownerEvidence) runsServerWithoutPrograms(in *SingleModeInput) bool {
	if !e.hasWorkingOwner && !e.hasListeningFitPeer {
		return false
	}
	if e.programsStartServer {
		// That may have been a repair just after a takeover. Unlike a role's script, a resource
		// leaves no server behind, so another director's listener is the better evidence then.
		return in.HasOnlyResources && e.peerListensWithoutPrograms
	}
	return e.peerListensWithoutPrograms || e.hasListenedWithoutPrograms
}

// hasLostListener reports whether this director has lacked a listener that it needs, for longer
// than a restart of the server takes.
func (e *ownerEvidence) hasLostListener(now time.Duration, in *SingleModeInput) bool {
	return in.Listener == NotListening && e.needsListener && !e.servesWithoutListener && now-e.lastListenedAt >= ownerMayNotListenFor
}
