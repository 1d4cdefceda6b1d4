package chaos

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"saru/test/lib/ambient"
)

const (
	// detectionLimit bounds an outage that only probes or health checks can find. It is 5 s plus
	// the default interval of both.
	detectionLimit = 5*time.Second + time.Second
	// retryPause is how long a sole owner that has served nobody waits at least for its next try.
	retryPause = 15 * time.Second
	// serverStartTime is the time that saru gives a new owner's programs to start the server.
	serverStartTime = 6 * time.Second
	// oneWayLimit bounds the outage of a deaf or mute director's clients, unless the lease is longer.
	oneWayLimit = 5 * time.Second
	// splitLimit bounds the outage when the clients' LAN splits while the directors hear each other.
	// The manual says "about two seconds".
	splitLimit = 3 * time.Second
	// healthLimit is the time that 'saru health' has to become true.
	healthLimit = 10 * time.Second
	// lossNoticeLimit replaces it for a link that loses a part of its frames.
	lossNoticeLimit = 30 * time.Second
	// resignationLimit is the time that a master with a congested or lossy link has to pass the lead on.
	resignationLimit = 15 * time.Second
	// reportDelay is the time that a director's problem takes to reach the others.
	reportDelay = 3 * time.Second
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
	outage   outageAllowance
	// handovers is how often the step may move clients as planned. Each time new flows may fail
	// for a moment.
	handovers int
	// mustWarn is set if redundancy is not intact, so that no director may report health 0.
	mustWarn bool
	// addressesDiffer is set while only some directors have secondVIP, whose clients then fail.
	addressesDiffer bool
	// isQuiet is set if the cluster has no fault, and the step gives no reason to move anything.
	isQuiet bool
	// sparesOwner is set in mode single while the episode has given the share no reason to move.
	sparesOwner bool
	// mayNeedMove marks the directors that may have failed their probes as the owner in mode single. They
	// cannot see the repair, so the operator tries them with 'saru move'.
	mayNeedMove [numDirectors]bool
	// isDeaf marks the directors that hear nothing, and so must not become MASTER.
	isDeaf [numDirectors]bool
	// awaitsGossip adds a lease to healthLimit, since gossip pings about once in a long lease.
	awaitsGossip bool
	// healsSplit is set if directors that may both have served meet again.
	healsSplit bool
	// mayHearNothing marks the director whose only link's queue the step fills at once, and
	// getsLateCopies those whose heartbeats overtake such a queue. Both apply to flooded packets only.
	mayHearNothing, getsLateCopies [numDirectors]bool
	// serversAreDirectors means that a datagram's server shows which director has accepted it.
	serversAreDirectors bool
	// triesOwnersInTurn means that the share moves on while its owner serves nobody.
	triesOwnersInTurn bool
	// mustGiveWay marks the directors that must soon have no buckets, or in mode routed be no next
	// hop. They have healthLimit and giveWayDelay for that.
	mustGiveWay  [numDirectors]bool
	giveWayDelay time.Duration
	// noticeDelay is added to healthLimit for failures that only statistics can show.
	noticeDelay time.Duration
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
	ambientExpectation
}

// An outageAllowance says which new flows may fail at a step, and for how long. The zero value
// allows none.
type outageAllowance struct {
	// limit bounds the time from the first new flow that fails to the last.
	limit time.Duration
	// lastsLease raises the limit to about one lease.
	lastsLease bool
	// awaitsProbes raises it to the time that probes take under a long lease.
	awaitsProbes bool
	// isLasting is set while a bad link drops some of a director's packets.
	isLasting bool
	// beginsAfterAction is set if the outage has begun before, and counts from the action's end.
	beginsAfterAction bool
	// followsPowerCut is set if the action is a reboot, whose own failover comes before the outage.
	followsPowerCut bool
	// roles lists the directors whose clients may fail. If it is empty, all clients may.
	roles []int
}

func (a outageAllowance) isNone() bool { return a.limit == 0 && !a.lastsLease && !a.isLasting }

func (a outageAllowance) String() string {
	clients := "all"
	if len(a.roles) > 0 {
		clients = "its clients"
	}
	switch {
	case a.isLasting:
		return "some of its clients fail"
	case a.limit > 0:
		return fmt.Sprintf("%s served in %v", clients, a.limit)
	}
	return clients + " served in a lease"
}

// A lossAllowance lists the established connections that may be lost. It only grows within an
// episode, because a client may notice a loss some steps later.
type lossAllowance struct {
	all bool
	// onServer is indexed by real server, or by a director's role in the native variant.
	onServer [numDirectors]bool
	// udp allows a UDP flow to get another server.
	udp bool
	// ofMovedAddresses allows, in mode spread, the local flows whose address has gone to another director.
	ofMovedAddresses bool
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
	hasNoOutage := e.canServe && e.outage.isNone() && e.harm == ambient.HarmsNobody
	add(hasNoOutage && !e.isQuiet && e.handovers == 0, "no client fails")
	add(hasNoOutage && e.handovers > 0, "no gap")
	add(e.harm == ambient.HarmsFarClient, "the far client may fail")
	add(e.harm == ambient.HarmsAllClients, "clients may fail")
	add(e.movesNothing, "nothing moves")
	add(e.sparesOwner && !e.isQuiet, "the owner stays")
	add(slices.Contains(e.mustGiveWay[:], true), "gives its share away")
	add(e.canServe && !e.outage.isNone(), e.outage.String())
	add(!e.canServe, "health 2 while clients fail")
	add(e.mustWarn, "health not 0")
	add(e.recoveryLimit > 0 && !e.isQuiet, fmt.Sprintf("health 0 in %v", e.recoveryLimit))
	l := e.mayLose
	add(l.all, "may lose any connection")
	add(!l.all && (l.udp || l.ofMovedAddresses || slices.Contains(l.onServer[:], true) || len(l.newestAtSteps)+len(l.sinceSteps) > 0), "may lose some connections")
	return strings.Join(words, ", ")
}

// endsSaru reports whether the event takes a director's saru away, for a moment or until its repair.
func (s Step) endsSaru() bool {
	switch s.Kind {
	case restart, crash, stop, kill:
		return s.Daemon == "saru"
	}
	return s.Kind == hang || s.Kind == shortStall || s.Kind == powerCut || s.Kind == bootWithNoServer || s.staysOut()
}

func (s Step) staysOut() bool { return s.Kind == otherKey || s.Kind == editedShare }

func (s Step) cutsOff() bool {
	return s.Kind == noCarrier || s.Kind == silentLink || s.Kind == deadUplink
}

func (s Step) isOneWay() bool { return s.Kind == deaf || s.Kind == mute }

// dropsSomePackets reports whether the director's link works, but badly.
func (s Step) dropsSomePackets() bool { return s.Kind == congested || s.Kind == lossy }

// harmsLink reports whether the other directors may cease to hear the director, or it them.
func (s Step) harmsLink() bool {
	return s.cutsOff() || s.isOneWay() || s.dropsSomePackets() || s.Kind == lostAddress
}

// failsClients reports whether the director keeps its heartbeats, and its clients get nothing.
func (s Step) failsClients() bool {
	return s.Kind == blockClients || s.Kind == blockServers || s.Kind == deadLocalServer || s.Kind == bootWithNoServer
}

// takesShare reports whether the event's directors lose their clients to the others.
func (s Step) takesShare() bool {
	return s.endsSaru() || s.harmsLink() || s.failsClients() || s.makesUnfit() ||
		s.Kind == drain || s.Kind == flushIPVS || s.Kind == flushNftables || s.Kind == lostRoute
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

// endsCheckd reports whether a director's checkd is gone, so that it may give its clients away.
func (s Step) endsCheckd() bool { return s.Daemon == "checkd" && s.Kind != refusedReload }

// isSudden reports whether the event gives saru no time to hand anything over.
func (s Step) isSudden() bool {
	return s.harmsLink() || s.endsSaru() && s.Kind != restart && s.Kind != stop && !s.staysOut()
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
		if s.isAmbient() {
			all = append(all, expectAmbient(p, i))
			continue
		}
		couldServe := ep.canServe()
		ep.record(s)
		switch {
		case isRouted(p.Config):
			ep.allowRoutedLosses(i, s)
		case isSpread(p.Config) && withoutIPVS(p.Config):
			ep.allowLocalSpreadLosses(s)
		case p.Config.Variant == Native:
			ep.allowLocalLosses(s)
		default:
			ep.allowIPVSLosses(i, s)
		}
		all = append(all, ep.expect(s, couldServe))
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

// mayMoveShare reports whether the event may take clients from some director.
func (ep *episode) mayMoveShare(event Step) bool {
	if event.Kind == shortStall && ep.config.IsConverted {
		// keepalived would have waited for three adverts.
		return false
	}
	return event.movesClients() || event.endsCheckd() || event.Kind == allServersDead
}

// sparesOwner reports whether the episode has so far troubled only standbys, if anybody.
func (ep *episode) sparesOwner() bool {
	return isSingle(ep.config) && !slices.ContainsFunc(ep.events, func(event Step) bool {
		isOnStandbys := len(event.roles()) > 0 && !slices.Contains(event.roles(), 0)
		// Standbys that hear each other behind a dead uplink are a split LAN, of which both halves serve.
		splitsLAN := event.Kind == deadUplink && !ep.config.HasOwnNetwork
		return ep.mayMoveShare(event) && (!isOnStandbys || event.Kind == move || splitsLAN)
	})
}

// allowLocalLosses is for directors that are their own servers, so that no connection can move.
func (ep *episode) allowLocalLosses(s Step) {
	if s.Kind == allServersDead {
		ep.mayLose.all = true
	}
	if !ep.mayMoveShare(s) || ep.sparesOwner() {
		return
	}
	if isSingle(ep.config) {
		ep.allowOwnersLosses(s)
		return
	}
	// A TCP connection stays with its director in a planned move, but a UDP flow follows its bucket.
	staysReachable := s.Kind == drain || s.Kind == trackerDegrades
	for _, role := range s.roles() {
		ep.mayLose.onServer[role] = ep.mayLose.onServer[role] || s.takesShare() && !staysReachable
	}
	returns := s.IsRepair || !s.Kind.info().hasRepair || s.dropsSomePackets() || s.failsClients()
	ep.mayLose.udp = ep.mayLose.udp || returns || staysReachable || s.movesAnyClient()
	// A director without its rules may reset the connections that others keep in its buckets.
	if s.Kind == restartAll || s.Kind == flushNftables {
		ep.mayLose.all = true
	}
	// Both halves of a split LAN accept for a moment when they meet, and reset what they do not know.
	// A director that hears only one of the other half at first must even close the third one's buckets.
	if s.Kind == deadUplink && s.IsRepair && !ep.config.HasOwnNetwork {
		ep.mayLose.all = true
	}
}

// allowOwnersLosses allows the connections of a director that loses the share in mode single.
func (ep *episode) allowOwnersLosses(s Step) {
	for _, role := range s.roles() {
		ep.mayLose.onServer[role] = true
	}
	// There is no failback to a director that knows that its server is dead.
	returns := s.IsRepair || !s.Kind.info().hasRepair || s.dropsSomePackets() || s.Kind == bootWithNoServer && ep.config.hasPrograms()
	if s.movesAnyClient() || returns && ep.config.Failback {
		ep.mayLose.all = true
	}
}

// allowIPVSLosses allows the connections of failed servers, and the mirror's documented limits.
func (ep *episode) allowIPVSLosses(i int, s Step) {
	if s.IsRepair || ep.sparesOwner() && s.movesClients() {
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
	case s.Kind == powerCut || s.cutsOff() || s.isOneWay() || s.Kind == lostAddress:
		// The mirror is some milliseconds behind the kernel.
		ep.mayLose.newestAtSteps = append(ep.mayLose.newestAtSteps, i)
	case s.dropsSomePackets():
		// The mirror's messages are late or lost too, so it is further behind.
		ep.mayLose.sinceSteps = []int{i}
		return
	case s.endsSyncd():
		ep.syncdEndedAt = append(ep.syncdEndedAt, i)
	}
	// A director without syncd neither sends nor gets new connections. That harms only clients
	// that another event moves.
	if slices.ContainsFunc(ep.events, Step.movesClients) && !ep.sparesOwner() {
		ep.mayLose.sinceSteps = ep.syncdEndedAt
	}
}

// expect returns what must hold after s. couldServe is the result of canServe before the step.
func (ep *episode) expect(s Step, couldServe bool) expectation {
	e := expectation{canServe: ep.canServe(), sparesOwner: ep.sparesOwner(), mayLose: ep.mayLose}
	e.outage = ep.allowOutage(s, couldServe)
	e.handovers = ep.countHandovers(s)
	e.serversAreDirectors = withoutIPVS(ep.config)
	e.triesOwnersInTurn = isSingle(ep.config)
	if s.Kind == lossy && !s.IsRepair {
		e.noticeDelay = lossNoticeLimit - healthLimit
	}
	e.awaitsGossip = s.Kind == blockGossip
	e.healsSplit = s.IsRepair && (s.cutsOff() || s.isOneWay()) && !e.sparesOwner
	recovery := recoveryLimit
	for _, event := range ep.events {
		e.mayOverlapResources = e.mayOverlapResources || ep.leavesResourcesRunning(event)
		if ep.failsProbes(event) {
			recovery = trialRecoveryLimit
			for _, role := range event.roles() {
				e.mayBeOnTrial[role] = !isSingle(ep.config)
				isRepairSeen := event.Kind == deadLocalServer || event.Kind == allServersDead
				if isSingle(ep.config) && len(ep.faults) == 0 && !isRepairSeen {
					e.mayNeedMove[role] = true
				}
			}
		}
	}
	for _, f := range ep.faults {
		e.mustWarn = e.mustWarn || ep.mustBeReported(f)
		e.addressesDiffer = e.addressesDiffer || f.changesAddresses() || ep.keepsOldAddresses(f)
		for _, role := range f.roles() {
			e.isIsolated[role] = e.isIsolated[role] || f.harmsLink() || f.staysOut()
			e.isDeaf[role] = f.Kind == deaf || f.Kind == silentLink || f.Kind == noCarrier
			e.mustGiveWay[role] = ep.mustGiveWay(f)
			if f.Kind == congested && ep.config.Mode == "flood" {
				e.mayHearNothing[role] = !ep.config.HasOwnNetwork && f == s
				e.getsLateCopies[role] = ep.config.HasOwnNetwork
			}
		}
	}
	if len(ep.faults) == 0 {
		e.recoveryLimit = recovery
		e.isQuiet = s.Kind == quiet || s.Kind == reload
	}
	if isRouted(ep.config) {
		ep.adaptToRouted(s, &e)
	} else if isSpread(ep.config) {
		ep.adaptToSpread(s, &e)
	}
	return e
}

// allowOutage returns the new flows that may fail at a step, apart from those of its handovers.
func (ep *episode) allowOutage(s Step, couldServe bool) outageAllowance {
	switch {
	case !couldServe:
		return outageAllowance{limit: detectionLimit, beginsAfterAction: true}
	case s.Kind.info().target == onServer && !s.IsRepair:
		return outageAllowance{limit: detectionLimit}
	case ep.sparesOwner() || !ep.mayMoveShare(s):
		return outageAllowance{}
	}
	if n := ep.countUntriedStandbys(); n > 0 {
		// Such a standby is tested only by taking over, so each one costs an outage.
		if s.failsClients() && ep.isKnownOnStandby(s) {
			n++
		}
		each := detectionLimit
		if ep.config.hasPrograms() {
			each += serverStartTime
		}
		return outageAllowance{limit: time.Duration(n) * each, followsPowerCut: s.Kind == bootWithNoServer && !s.IsRepair}
	}
	a := outageAllowance{roles: s.roles()}
	switch {
	case s.IsRepair && s.dropsSomePackets():
		return outageAllowance{roles: s.roles(), lastsLease: true, beginsAfterAction: true}
	case s.IsRepair:
	case s.dropsSomePackets():
		a.isLasting = true
	case s.isOneWay():
		a.limit = oneWayLimit
		a.lastsLease = true
		// The heartbeats of a mute director still arrive on a network of the directors' own.
		a.awaitsProbes = s.Kind == mute && ep.config.HasOwnNetwork
	case (s.Kind == silentLink || s.Kind == deadUplink) && ep.config.HasOwnNetwork:
		a.limit = splitLimit
		a.lastsLease = true
	case s.Kind == lostRoute && !ep.config.sendsAnswers():
	case s.Kind == lostAddress, s.Kind == lostRoute, s.Kind == flushIPVS, s.failsClients() && s.Kind != bootWithNoServer:
		a.limit = detectionLimit
	case s.isSudden(), s.Kind == flushNftables, s.Kind == groupLinkDown, s.Kind == trackerCloses:
		a.lastsLease = true
	}
	return a
}

// countUntriedStandbys counts the directors in mode single that would fail their clients, and
// cannot know that while they stand by.
func (ep *episode) countUntriedStandbys() (n int) {
	for _, f := range ep.faults {
		if isSingle(ep.config) && f.failsClients() && !ep.isKnownOnStandby(f) {
			n++
		}
	}
	return n
}

// countHandovers returns how many planned moves the step may cause.
func (ep *episode) countHandovers(s Step) int {
	// A director leaves and returns, or its clients go to two others.
	const perDirector = 2
	switch {
	case ep.sparesOwner() || !slices.ContainsFunc(ep.events, ep.mayMoveShare):
		return 0
	case s.Kind == restartAll:
		return perDirector * numDirectors
	}
	return perDirector
}

// leavesResourcesRunning reports whether the event may keep an owner from stopping its resources
// before another director starts them. A power cut ends them.
func (ep *episode) leavesResourcesRunning(event Step) bool {
	return event.isSudden() && !ep.sparesOwner() && event.Kind != powerCut && event.Kind != bootWithNoServer
}

// failsProbes reports whether the event may make the probes find its directors at fault.
func (ep *episode) failsProbes(event Step) bool {
	staysInTouch := ep.config.HasOwnNetwork && event.harmsLink()
	return event.failsClients() || event.dropsSomePackets() || staysInTouch || event.Kind == allServersDead
}

// keepsOldAddresses reports whether the fault f keeps its director from following the episode's
// change of the addresses. A saru refuses a faulty file as a whole, and so also the new list in it.
func (ep *episode) keepsOldAddresses(f Step) bool {
	isChange := func(event Step) bool { return event.Kind == finishedAddressChange }
	return f.Kind == refusedReload && f.Daemon == "saru" && slices.ContainsFunc(ep.events, isChange)
}

// mustGiveWay reports whether the directors of the fault f must soon have no buckets.
func (ep *episode) mustGiveWay(f Step) bool {
	switch f.Kind {
	case trackerDegrades:
		// Under 'saru freeze' a degraded director keeps its share.
		return !ep.hasFault(freeze)
	case lostRoute:
		return ep.config.sendsAnswers()
	case mute:
		// A deaf holder keeps its buckets, in which it gets no packets. Its clients show the takeover.
		return !ep.failsProbes(f)
	}
	return f.makesUnfit() || f.Kind == lostAddress
}

// canServe reports whether new clients can be served.
func (ep *episode) canServe() bool {
	deadServers, lostDirectors := 0, 0
	for _, f := range ep.faults {
		if f.takesShare() {
			lostDirectors += len(f.roles())
		}
		if f.Kind.info().target == onServer {
			deadServers++
		}
	}
	// Under 'saru freeze' failed probes move no share.
	isHeldByFreeze := ep.hasFault(freeze) && slices.ContainsFunc(ep.faults, Step.failsClients) && !ep.sparesOwner()
	return deadServers < numServers && lostDirectors < ep.config.countDirectors() && !ep.hasFault(allServersDead) && !isHeldByFreeze
}

// mustBeReported reports whether the fault f rules out health 0.
func (ep *episode) mustBeReported(f Step) bool {
	switch {
	case f.Kind == reloadWeight:
		// Every director can still serve.
		return false
	case f.dropsSomePackets():
		// The judge asks for a warning only if clients go on failing.
		return false
	case f.Kind == lostRoute:
		return ep.config.sendsAnswers()
	case f.failsClients() && isSingle(ep.config):
		// Nobody probes a standby. Only the episode's first event is sure to meet the owner.
		// After a boot it stands by.
		return ep.isKnownOnStandby(f) || f.Target == 0 && f == ep.events[0] && f.Kind != bootWithNoServer
	}
	return true
}

// isKnownOnStandby reports whether a standby in mode single can tell that the event would fail its
// clients. Beside programs it needs a director that has listened without them. A resource ends
// when it is stopped, but a server that a script for MASTER has started may stay. A director that
// boots has forgotten its own past, and the owner of a pair may never have stood by.
func (ep *episode) isKnownOnStandby(f Step) bool {
	if f.Kind == bootWithNoServer && f.Target != 0 && ep.config.HasResources && ep.config.countDirectors() == 2 {
		return false
	}
	isServerDead := f.Kind == deadLocalServer || f.Kind == bootWithNoServer
	return isServerDead && !ep.config.IsConverted && (!ep.config.HasResources || f == ep.events[0])
}
