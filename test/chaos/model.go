package chaos

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	// outageLimit is 5 s plus the default interval of checkd's checks and of saru's probes.
	outageLimit = 5*time.Second + time.Second
	// healthLimit is the time that 'saru health' has to become true.
	healthLimit = 10 * time.Second
	// recoveryLimit bounds the time from the last repair to a healthy cluster. A degraded director
	// recovers 10 s after its reason has ended.
	recoveryLimit = 40 * time.Second
	// trialRecoveryLimit applies instead after failed probes, which cost a director up to a minute.
	trialRecoveryLimit = recoveryLimit + time.Minute
)

// An expectation is what must hold after a step. Directors are indexed by their roles.
type expectation struct {
	// canServe is set if some director can serve new clients.
	canServe bool
	// outageLimit bounds the time from the first new client that fails to the last.
	outageLimit time.Duration
	// ignoresAction is set if the action begins with a power cut or has several restarts, whose
	// outages are not the step's subject.
	ignoresAction bool
	// mustWarn is set if redundancy is not intact, so that no director may report health 0.
	mustWarn bool
	// addressesDiffer is set while only some directors have secondVIP, whose clients then fail.
	addressesDiffer bool
	// isQuiet is set if the cluster has no fault, and the step gives no reason to move anything.
	isQuiet bool
	// isSeamless is set if no new client may fail, although the cluster may report a problem.
	isSeamless bool
	// mustGiveWay marks the directors that must soon have no buckets, or in mode routed be no next
	// hop. They have healthLimit and giveWayDelay for that.
	mustGiveWay  [numDirectors]bool
	giveWayDelay time.Duration
	// recoveryLimit is 0 while a fault remains. Otherwise the step ends its episode, and the
	// cluster must be healthy within that time.
	recoveryLimit time.Duration
	// isIsolated marks the directors that cannot know the cluster, and so may report health 2.
	isIsolated [numDirectors]bool
	// mayBeOnTrial marks the directors that probes may have found at fault. Such a director gets
	// about two buckets now and then, whose clients may fail.
	mayBeOnTrial [numDirectors]bool
	// mayOverlapResources is set after an event against which resources are not fenced.
	mayOverlapResources bool
	mayLose             lossAllowance
}

// A lossAllowance lists the established connections that may be lost. It only grows within an
// episode, because a client may notice a loss some steps later.
type lossAllowance struct {
	all bool
	// onServer is indexed by real server, or by a director's role in the native variant.
	onServer [numDirectors]bool
	// udp allows a UDP flow to get another real server.
	udp bool
	// newestAtSteps lists the steps whose newest connections may not have been mirrored yet.
	newestAtSteps []int
	// sinceSteps lists the steps from which on connections were not mirrored.
	sinceSteps []int
}

func (e expectation) String() string {
	var words []string
	add := func(condition bool, text string) {
		if condition {
			words = append(words, text)
		}
	}
	add(e.isQuiet, "nothing happens")
	add(e.isSeamless, "no client fails")
	add(slices.Contains(e.mustGiveWay[:], true), "gives its share away")
	add(e.canServe && !e.isQuiet && !e.isSeamless, fmt.Sprintf("served in %v", e.outageLimit))
	add(!e.canServe, "may be unserved")
	add(e.mustWarn, "health not 0")
	add(e.recoveryLimit > 0 && !e.isQuiet, fmt.Sprintf("health 0 in %v", e.recoveryLimit))
	l := e.mayLose
	add(l.all, "may lose any connection")
	add(!l.all && (l.udp || slices.Contains(l.onServer[:], true) || len(l.newestAtSteps)+len(l.sinceSteps) > 0), "may lose some connections")
	return strings.Join(words, ", ")
}

// endsSaru reports whether the event takes a director's saru away, for a moment or until its repair.
func (s Step) endsSaru() bool {
	switch s.Kind {
	case restart, crash, stop, kill:
		return s.Daemon == "saru"
	}
	return s.Kind == hang || s.Kind == powerCut || s.Kind == bootWithNoServer || s.staysOut()
}

func (s Step) staysOut() bool { return s.Kind == otherKey || s.Kind == editedShare }

func (s Step) cutsOff() bool {
	return s.Kind == noCarrier || s.Kind == silentLink || s.Kind == deadUplink
}

// failsClients reports whether the director keeps its heartbeats, and its clients get nothing.
func (s Step) failsClients() bool {
	return s.Kind == blockClients || s.Kind == blockServers || s.Kind == deadLocalServer || s.Kind == bootWithNoServer
}

// takesShare reports whether the event's directors lose their clients to the others.
func (s Step) takesShare() bool {
	return s.endsSaru() || s.cutsOff() || s.failsClients() || s.makesUnfit() || s.Kind == drain || s.Kind == flushIPVS || s.Kind == flushNftables
}

// makesUnfit reports whether the director must give its share away, although it could serve.
func (s Step) makesUnfit() bool {
	return s.Kind == trackerDegrades || s.Kind == trackerCloses || s.Kind == groupLinkDown
}

func (s Step) changesAddresses() bool {
	return s.Kind == finishedAddressChange || s.Kind == undoneAddressChange
}

func (s Step) movesClients() bool { return s.takesShare() || s.movesAnyClient() }

// movesAnyClient reports whether the event may move the clients of untouched directors too.
func (s Step) movesAnyClient() bool {
	return s.Kind == move || s.Kind == reloadWeight || s.Kind == restartAll
}

func (s Step) endsSyncd() bool { return s.Daemon == "syncd" && (s.Kind == stop || s.Kind == kill) }

// isSudden reports whether the event gives saru no time to hand anything over.
func (s Step) isSudden() bool {
	return s.cutsOff() || s.endsSaru() && s.Kind != restart && s.Kind != stop && !s.staysOut()
}

// An episode is the model's state since the cluster was last healthy.
type episode struct {
	config Config
	// events has all events so far, and faults those that still wait for their repair.
	events, faults []Step
	// syncdEndedAt lists the steps that ended a syncd.
	syncdEndedAt []int
	mayLose      lossAllowance
}

// expectations returns what must hold after each step of the plan.
func expectations(p Plan) []expectation {
	var all []expectation
	ep := episode{config: p.Config}
	for i, s := range p.Steps {
		ep.record(s)
		switch {
		case isRouted(p.Config):
			ep.allowRoutedLosses(i, s)
		case p.Config.Variant == Native:
			ep.allowLocalLosses(s)
		default:
			ep.allowIPVSLosses(i, s)
		}
		all = append(all, ep.expect(s))
		if len(ep.faults) == 0 {
			ep = episode{config: p.Config}
		}
	}
	return all
}

func (ep *episode) record(s Step) {
	if s.IsRepair {
		ep.faults = slices.DeleteFunc(ep.faults, func(f Step) bool { return f.Kind == s.Kind && f.Target == s.Target })
		return
	}
	ep.events = append(ep.events, s)
	if s.Kind.info().hasRepair {
		ep.faults = append(ep.faults, s)
	}
}

func (ep *episode) hasFault(k Kind) bool {
	return slices.ContainsFunc(ep.faults, func(f Step) bool { return f.Kind == k })
}

// allowLocalLosses is for directors that are their own servers. A connection then ends whenever
// its client moves to another director, also in a drain.
func (ep *episode) allowLocalLosses(s Step) {
	if s.movesAnyClient() || s.Kind == allServersDead {
		ep.mayLose.all = true
	}
	if !s.takesShare() {
		return
	}
	for _, role := range s.roles() {
		ep.mayLose.onServer[role] = true
	}
	// A director that returns takes clients from the others, except in mode single without failback.
	// There is no failback either to a director that knows that its server is dead.
	isKnownDead := isSingle(ep.config) && !ep.config.HasResources
	returns := s.IsRepair || !s.Kind.info().hasRepair || s.Kind == bootWithNoServer && !isKnownDead
	if returns && (!isSingle(ep.config) || ep.config.Failback) {
		ep.mayLose.all = true
	}
}

// allowIPVSLosses allows the connections of failed servers, and the mirror's documented limits.
func (ep *episode) allowIPVSLosses(i int, s Step) {
	if s.IsRepair {
		return
	}
	switch {
	case s.Kind == allServersDead:
		ep.mayLose.all = true
	case s.Kind.info().target == onServer:
		ep.mayLose.onServer[s.Target] = true
	case s.Kind == flushIPVS:
		// See "An incomplete IPVS table" in docs/internals/saru.md.
		ep.mayLose.udp = true
	case s.Kind == powerCut || s.cutsOff():
		// The mirror is some milliseconds behind the kernel.
		ep.mayLose.newestAtSteps = append(ep.mayLose.newestAtSteps, i)
	case s.endsSyncd():
		ep.syncdEndedAt = append(ep.syncdEndedAt, i)
	}
	// A director without syncd neither sends nor gets new connections. That harms only clients
	// that another event moves.
	if slices.ContainsFunc(ep.events, Step.movesClients) {
		ep.mayLose.sinceSteps = ep.syncdEndedAt
	}
}

func (ep *episode) expect(s Step) expectation {
	e := expectation{canServe: ep.canServe(), outageLimit: outageLimit, mayLose: ep.mayLose}
	e.ignoresAction = s.Kind == bootWithNoServer && !s.IsRepair || s.Kind == restartAll
	recovery := recoveryLimit
	failing := 0
	for _, event := range ep.events {
		e.mayOverlapResources = e.mayOverlapResources || event.isSudden()
		if event.failsClients() && (event.Target == 0 || !ep.isKnownOnStandby(event)) {
			failing++
		}
		if event.failsClients() || event.cutsOff() || event.Kind == allServersDead {
			recovery = trialRecoveryLimit
			for _, role := range event.roles() {
				e.mayBeOnTrial[role] = !isSingle(ep.config)
			}
		}
	}
	if isSingle(ep.config) {
		// A standby's firewall is tested only by taking over, so each such director costs an outage.
		e.outageLimit *= time.Duration(max(1, failing))
	}
	for _, f := range ep.faults {
		e.mustWarn = e.mustWarn || ep.mustBeReported(f)
		e.addressesDiffer = e.addressesDiffer || f.changesAddresses()
		for _, role := range f.roles() {
			e.isIsolated[role] = e.isIsolated[role] || f.cutsOff() || f.staysOut()
			// Under 'saru freeze' a degraded director keeps its share.
			e.mustGiveWay[role] = f.makesUnfit() && (f.Kind != trackerDegrades || !ep.hasFault(freeze))
		}
	}
	e.isSeamless = len(ep.events) == 1 && s.changesAddresses()
	if len(ep.faults) == 0 {
		e.recoveryLimit = recovery
		e.isQuiet = s.Kind == quiet || s.Kind == reload
	}
	if isRouted(ep.config) {
		ep.adaptToRouted(&e)
	}
	return e
}

// canServe reports whether new clients can be served. One director is always untouched.
func (ep *episode) canServe() bool {
	deadServers := 0
	for _, f := range ep.faults {
		if f.Kind.info().target == onServer {
			deadServers++
		}
	}
	// Under 'saru freeze' failed probes move no share.
	isHeldByFreeze := ep.hasFault(freeze) && slices.ContainsFunc(ep.faults, Step.failsClients)
	return deadServers < numServers && !ep.hasFault(allServersDead) && !isHeldByFreeze
}

// mustBeReported reports whether the fault f rules out health 0.
func (ep *episode) mustBeReported(f Step) bool {
	switch {
	case f.Kind == reloadWeight:
		// Every director can still serve.
		return false
	case f.Kind == killBIRD:
		// saru can tell only by missing packets, and chance would explain that with two clients.
		return false
	case f.failsClients() && isSingle(ep.config):
		// Nobody probes a standby. Only the episode's first event is sure to meet the owner.
		return ep.isKnownOnStandby(f) || f.Target == 0 && f == ep.events[0]
	}
	return true
}

// isKnownOnStandby reports whether a standby in mode single can tell that the event would fail its
// clients. Beside resources it needs another director that has listened without them.
func (ep *episode) isKnownOnStandby(f Step) bool {
	return (f.Kind == deadLocalServer || f.Kind == bootWithNoServer) && (!ep.config.HasResources || f == ep.events[0])
}
