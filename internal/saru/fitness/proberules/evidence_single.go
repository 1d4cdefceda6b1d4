package proberules

import (
	"slices"
	"time"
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
	// or IPv6. A path has the same index on all directors. Those through the router are empty, because
	// a standby would use the same router.
	ReportsByPath []map[string]Report
	// ProbeInterval is the time between two probes of one director.
	ProbeInterval time.Duration

	// DoFailuresCount means that failed probes through this director are a reason to try a standby.
	DoFailuresCount bool

	// Server is what is known of the server at share.probe_ports.
	Server ServerObserver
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

	ownNotice OwnerNotice

	// answeredPaths has a bit for each path on which a probe was ever answered, as far as any
	// director remembers. So the knowledge outlasts a restart.
	answeredPaths uint8
	// judgeOwnerFrom is the time from which the views show the owner as it is now.
	judgeOwnerFrom time.Duration
	result         ownerResult
	// isSometimesAnswered means that some of the last probes were answered on every path that counts.
	isSometimesAnswered bool
	// isRefusing means that the owner itself resets the probes on some path that counts.
	isRefusing bool
	// lastBlamelessAt is when the result last did not call for a move.
	lastBlamelessAt time.Duration
	// lastUnansweredAt is when the result was last another than ownerAnswered.
	lastUnansweredAt time.Duration
	// hasOwnerFailedInPlace means that the owner has been OwnerFailed, and kept the share.
	hasOwnerFailedInPlace bool

	// needsListener means that some director's server has listened. Clients may also be served
	// without a listener, as by DNAT to a container.
	needsListener bool
	// servesWithoutListener means that this director was answered while nothing listened here.
	servesWithoutListener bool
	// peerListensWithoutPrograms means that another director's server listened when its programs were
	// last stopped. The programs do not start the server then, so a standby must listen too.
	peerListensWithoutPrograms bool
	// hasListeningFitPeer means that such another director still listens, and has not failed.
	hasListeningFitPeer bool
	// programsStartServer means that some director's server began to listen as that director got
	// the share. This mostly outranks a server that listens without the programs, which may have
	// been started by hand or be left over from an earlier run of saru.
	programsStartServer bool
}

func (e *ownerEvidence) update(now time.Duration, in *SingleModeInput) {
	previous := e.owner
	e.readDirectors(in)
	if e.owner.Name != "" {
		e.hasWorkingOwner = !e.isOwner && !e.owner.HasOutage
	}
	if e.owner.Name != previous.Name {
		e.hasOwnerFailedInPlace = false
		e.judgeOwnerFrom = 0
	}
	probed := e.sumUpProbes(in.ReportsByPath)
	e.postponeJudgement(now, in, previous, probed)
	e.result = e.judgeOwner(now, in, probed)
	if !e.mustGiveWay(in) {
		e.lastBlamelessAt = now
	}
	if e.result != ownerAnswered {
		e.lastUnansweredAt = now
	}
	if e.result == ownerUnanswered && e.owner.Notice.State == OwnerFailed {
		e.hasOwnerFailedInPlace = true
	}
	e.learnAboutOwnServer(now, in)
}

// viewDelay returns how long the views may still show the owner as it was before a change.
func (in *SingleModeInput) viewDelay() time.Duration { return staleViewTime + 2*in.ProbeInterval }

// postponeJudgement moves judgeOwnerFrom if the owner or its server has changed.
func (e *ownerEvidence) postponeJudgement(now time.Duration, in *SingleModeInput, previous SingleModeDirector, probed ownerResult) {
	viewsCurrentAt := now + in.viewDelay()
	hasBegunToListen := e.owner.Notice.IsListening && !previous.Notice.IsListening
	switch {
	case e.owner.Notice.IsStartingServer && probed == ownerAnswered:
		// A server that answers already does not depend on the program.
		e.judgeOwnerFrom = viewsCurrentAt
	case e.owner.Notice.IsStartingServer:
		e.judgeOwnerFrom = viewsCurrentAt + serverWarmUpTime
	case e.owner.Name != previous.Name || hasBegunToListen:
		e.judgeOwnerFrom = max(e.judgeOwnerFrom, viewsCurrentAt)
	}
}

// judgeOwner corrects the result of the probes by what else is known of the owner.
func (e *ownerEvidence) judgeOwner(now time.Duration, in *SingleModeInput, probed ownerResult) ownerResult {
	switch {
	case e.owner.Name == "" || now < e.judgeOwnerFrom:
		return ownerUndecided
	case probed != ownerUnanswered && e.hasOwnerOtherOutage():
		// The probes miss that outage: a closed port replies without any real server.
		return ownerNotProbed
	case probed == ownerNotProbed && e.isOwner && e.hasLostListener(in):
		// The programs have had their time to start the server. The last director has no prober.
		return ownerUnanswered
	}
	return probed
}

// learnAboutOwnServer notes whether the programs start the server, and whether clients need it.
func (e *ownerEvidence) learnAboutOwnServer(now time.Duration, in *SingleModeInput) {
	isTakingOver := e.isOwner && now < e.judgeOwnerFrom
	hasBegunToListen := in.Server.wasAbsentAsStandby && in.Server.Listener == Listening
	if isTakingOver && in.Server.MayStartServer && hasBegunToListen {
		e.programsStartServer = true
	}
	isAnswered := e.isOwner && e.result == ownerAnswered
	switch {
	case in.Server.Listener != NotListening:
		e.servesWithoutListener = false
	case isAnswered && in.Server.AbsentFor() >= 2*in.viewDelay():
		e.servesWithoutListener = true
	}
}

// mustGiveWay reports whether this director has the share, and is known to fail clients. Failed probes
// alone do not show that, since the standby may have the same firewall.
func (e *ownerEvidence) mustGiveWay(in *SingleModeInput) bool {
	switch {
	case !e.isOwner:
		return false
	case e.result == ownerUnanswered:
		hasNoServer := e.isRefusing && in.Server.Listener == NotListening
		return in.DoFailuresCount || hasNoServer || e.hasLostListener(in)
	case e.result == ownerPartlyAnswered:
		// A move for one address family is worth it only if the next owner may be answered in both.
		return in.DoFailuresCount && e.hasFitStandby
	}
	return false
}

// hasOwnerOtherOutage reports whether another director has the share, and announces an outage that
// its own breaker has not caused.
func (e *ownerEvidence) hasOwnerOtherOutage() bool {
	return !e.isOwner && e.owner.HasOutage && e.owner.Notice.State.Allowance() == FullShare
}

// doesOwnerServeNobody reports whether the owner announces an outage, and no probe contradicts that.
func (e *ownerEvidence) doesOwnerServeNobody() bool {
	lacksAnswers := e.result == ownerUnanswered || e.result == ownerNotProbed
	return e.owner.HasOutage && lacksAnswers
}

func (e *ownerEvidence) isBesideHealthyOwner() bool { return !e.isOwner && e.owner.IsHealthy }

// readDirectors finds the owner, and takes over what the other directors know.
func (e *ownerEvidence) readDirectors(in *SingleModeInput) {
	e.ownNotice = OwnerNotice{
		IsListening:            in.Server.Listener == Listening,
		IsStartingServer:       in.Server.IsStartingServer,
		ListensWithoutPrograms: in.Server.listensWithoutPrograms,
	}
	e.peerListensWithoutPrograms = false
	e.hasListeningFitPeer = false
	e.owner = SingleModeDirector{}
	e.isOwner = false
	e.hasFitStandby = false
	for _, d := range in.Directors {
		isSelf := d.Name == in.Name
		if isSelf {
			d.Notice = e.ownNotice
		} else {
			e.readPeer(d)
		}
		if d.HasShare && !e.isOwner {
			e.owner = d
			e.isOwner = isSelf
		}
		e.needsListener = e.needsListener || d.Notice.IsListening
		e.programsStartServer = e.programsStartServer || d.Notice.ProgramsStartServer
		e.answeredPaths |= d.Notice.AnsweredPaths
	}
}

// readPeer notes whether another director could serve in this one's place.
func (e *ownerEvidence) readPeer(d SingleModeDirector) {
	isFit := d.Notice.State == OwnerFit
	if isFit && d.IsHealthy {
		e.hasFitStandby = true
	}
	// The server may have been started by hand, so it keeps nobody out once its director has failed.
	if d.Notice.ListensWithoutPrograms && d.Notice.State.Allowance() == FullShare {
		e.peerListensWithoutPrograms = true
		if isFit && d.Notice.IsListening {
			e.hasListeningFitPeer = true
		}
	}
}

// sumUpProbes returns the result of the probes through the owner, and notes the paths on which
// they are answered. A path counts only once it was answered: clients may not use it, or a
// firewall may keep only the probes out. But an owner that refuses on every path has no such
// firewall, and serves nobody.
func (e *ownerEvidence) sumUpProbes(reportsByPath []map[string]Report) ownerResult {
	var probed, answered, doubtful, failing, refusing uint8
	for i, reports := range reportsByPath {
		a := combineViews(e.owner.Name, reports)
		path := uint8(1) << i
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
			failing |= path
			refusing |= path
		case ViewNoRealServer, ViewSilent:
			failing |= path
		}
	}
	e.answeredPaths |= answered
	counted := probed & e.answeredPaths
	if e.answeredPaths == 0 && refusing == probed {
		counted = probed
	}
	e.isRefusing = counted&refusing != 0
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

// isServerDown reports whether clients would be refused here for lack of a listener.
func (e *ownerEvidence) isServerDown(now time.Duration, in *SingleModeInput) bool {
	switch {
	case in.Server.Listener != NotListening || e.servesWithoutListener:
		return false
	case in.Server.MayStartServer && !e.runsServerWithoutPrograms(in):
		// The programs may start the server when the share comes.
		return false
	case !e.isOwner && now < noticesArriveWithin:
		// A starting standby could otherwise take the share before it learns that the owner has a listener.
		return true
	}
	return e.needsListener
}

// runsServerWithoutPrograms reports whether the server is known to run without the share, so that
// the programs would not start it. That counts only while another director may serve: an owner that
// has not failed, or a fit one that listens. Otherwise this director's programs are worth a try,
// once a restart of all servers would be over.
func (e *ownerEvidence) runsServerWithoutPrograms(in *SingleModeInput) bool {
	mayBeRestarting := !e.isOwner && in.Server.hasListenedWithoutPrograms && in.Server.AbsentFor() < firstRetryDelay
	if !e.hasWorkingOwner && !e.hasListeningFitPeer && !mayBeRestarting {
		return false
	}
	if e.programsStartServer {
		// That may have been a repair just after a takeover. Unlike a role's script, a resource
		// leaves no server behind, so another director's listener is the better evidence then.
		return in.Server.HasOnlyResources && e.peerListensWithoutPrograms
	}
	return e.peerListensWithoutPrograms || in.Server.hasListenedWithoutPrograms
}

// hasLostListener reports whether this director has lacked a listener that it needs, for longer
// than a restart of the server takes.
func (e *ownerEvidence) hasLostListener(in *SingleModeInput) bool {
	return e.needsListener && !e.servesWithoutListener && in.Server.AbsentFor() >= ServerRestartTime
}
