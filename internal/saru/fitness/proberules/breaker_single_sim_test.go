package proberules

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// This file simulates directors in mode single. Their schedulers and breakers are real. The
// master's election (rule M7 in docs/internals/protocol.md), the servers and the network are models.

const ownerSimStep = 250 * time.Millisecond

// A serverKind is how the directors of a simulated cluster serve clients.
type serverKind int

const (
	// serverAlwaysRuns is a server on each director that runs with or without the share.
	serverAlwaysRuns serverKind = iota
	// serverIsResource is a server that a resource script starts on the owner.
	serverIsResource
	// serverWithoutListener is a server behind DNAT, so the kernel shows no listener.
	serverWithoutListener
	// serverBehindIPVS stands for real servers. Health checks report their loss after a delay.
	serverBehindIPVS
	serverKindCount
)

// A programKind is what an operator runs beside a serverAlwaysRuns. saru has to find out that these
// programs do not start the server.
type programKind int

const (
	noPrograms programKind = iota
	// roleScript is a script for MASTER. What it may have started outlasts the share.
	roleScript
	// otherResource is a resource that is stopped on a standby.
	otherResource
	programKindCount
)

// An ownerSite has the properties of a simulated cluster that never change.
type ownerSite struct {
	directors int
	failback  bool
	servers   serverKind
	programs  programKind
	startTime time.Duration
	// secondPath is the outcome of probes on a second path, where a server runs. There is no such
	// path with OutcomeInconclusive.
	secondPath Outcome
	// dropsProbes means that a firewall lets only clients in.
	dropsProbes bool
}

type simDirector struct {
	name                    string
	isUp, isDrained, isCut  bool
	isServerDead, isBlocked bool
	// isSecondPathBroken means that the director fails on the second path only.
	isSecondPathBroken bool
	startedAt, diedAt  time.Duration
	// ownsSince is when the director got the share, or 0 if it lacks the share.
	ownsSince time.Duration
	// hasOwned means that the director has had the share since its start.
	hasOwned   bool
	breaker    observedBreaker
	state      OwnerState
	schedulers []*Scheduler
	// reports and notice are what the director published in the last step.
	reports []Report
	notice  OwnerNotice
}

type ownerWorld struct {
	ownerSite
	*rand.Rand
	now           time.Duration
	all           []*simDirector
	owner, pinned *simDirector
	isFrozen      bool
	// isIdle means that no client calls.
	isIdle bool
	// isSecondPathUsed means that clients call on that path too.
	isSecondPathUsed bool
	// handoverTime is for how long nobody has the share in a move.
	handoverTime time.Duration
	// elected is the owner, or becomes it handoverTime after electedAt.
	elected   *simDirector
	electedAt time.Duration
	// owners lists the directors that had the share, in order.
	owners []string
	story  []string
}

func newOwnerWorld(site ownerSite, random *rand.Rand) *ownerWorld {
	w := &ownerWorld{ownerSite: site, Rand: random, now: time.Second}
	for i := range site.directors {
		d := &simDirector{name: fmt.Sprint("d", i+1)}
		w.all = append(w.all, d)
		w.start(d)
	}
	return w
}

func (w *ownerWorld) logf(format string, args ...any) {
	w.story = append(w.story, fmt.Sprintf("%8.2f ", w.now.Seconds())+fmt.Sprintf(format, args...))
}

func (w *ownerWorld) String() string {
	return fmt.Sprintf("%+v\n%s", w.ownerSite, strings.Join(w.story[max(0, len(w.story)-40):], "\n"))
}

func (w *ownerWorld) start(d *simDirector) {
	d.isUp, d.isDrained, d.startedAt, d.ownsSince = true, false, w.now, 0
	d.hasOwned = false
	d.breaker, d.state, d.notice = observedBreaker{}, OwnerFit, OwnerNotice{}
	d.schedulers = []*Scheduler{NewScheduler(d.name, 1)}
	if w.secondPath != OutcomeInconclusive {
		d.schedulers = append(d.schedulers, NewScheduler(d.name, 1))
	}
	d.reports = make([]Report, len(d.schedulers))
}

func (w *ownerWorld) isStarting(d *simDirector) bool {
	return w.servers == serverIsResource && d.ownsSince != 0 && w.now-d.ownsSince < w.startTime
}

func (w *ownerWorld) serverRuns(d *simDirector) bool {
	return !d.isServerDead && (w.servers != serverIsResource || d.ownsSince != 0 && !w.isStarting(d))
}

func (w *ownerWorld) hasOtherFault(d *simDirector) bool {
	return w.servers == serverBehindIPVS && d.isServerDead && w.now-d.diedAt >= 8*time.Second
}

func (w *ownerWorld) hasOutage(d *simDirector) bool {
	return d.state.Allowance() == NoShare || w.hasOtherFault(d)
}

// hasJoined reports whether a director is on the clients' side of any split, and takes part.
func (w *ownerWorld) hasJoined(d *simDirector) bool {
	return d.isUp && !d.isCut && w.now-d.startedAt >= 2*ownerSimStep
}

func (w *ownerWorld) couldServe(d *simDirector) bool {
	return w.hasJoined(d) && !d.isServerDead && !d.isBlocked
}

func (w *ownerWorld) areClientsServed() bool {
	return w.owner != nil && w.couldServe(w.owner) && w.serverRuns(w.owner)
}

// elect gives the share to the fittest director. A director that is cut off takes it too.
func (w *ownerWorld) elect() {
	rank := func(d *simDirector) int {
		return penalty(w.hasOutage(d)) + 2*penalty(d.isDrained) + 2*penalty(d.isDrained && d != w.elected)
	}
	var best *simDirector
	penalties := func(d *simDirector) []int {
		stays := d == w.elected
		return []int{penalty(!stays || !w.isFrozen), rank(d), penalty(d != w.pinned), penalty(!stays || w.failback && !w.hasOutage(d))}
	}
	for _, d := range w.all {
		if w.hasJoined(d) && (best == nil || slices.Compare(penalties(d), penalties(best)) < 0) {
			best = d
		}
	}
	if best != w.pinned && (!w.isFrozen || w.pinned != nil && !w.hasJoined(w.pinned)) {
		w.pinned = nil
	}
	if best != w.elected {
		w.elected, w.electedAt = best, w.now
	}
	if w.now-w.electedAt < w.handoverTime {
		best = nil
	}
	if best != w.owner && best != nil {
		w.logf("%s gets the share", best.name)
		w.owners, best.ownsSince = append(w.owners, best.name), w.now
	}
	w.owner = best
	for _, d := range w.all {
		if d != best && (!d.isCut || !d.isUp) {
			d.ownsSince = 0
		} else if d.ownsSince == 0 {
			d.ownsSince = w.now
		}
		d.hasOwned = d.hasOwned || d.ownsSince != 0
	}
}

func penalty(isBad bool) int {
	if isBad {
		return 1
	}
	return 0
}

func (w *ownerWorld) outcomeOf(a Attempt, path int) Outcome {
	switch d := w.owner; {
	case d.isBlocked || w.dropsProbes || path == 1 && (w.secondPath == OutcomeNoReply || d.isSecondPathBroken):
		return OutcomeNoReply
	case a.Kind == ACKProbe || !w.serverRuns(d):
		return ResetByDirector
	case path == 1:
		return w.secondPath
	}
	return OutcomeAccepted
}

// step lets each director probe, and decide by what the others published one step ago.
func (w *ownerWorld) step() {
	w.now += ownerSimStep
	w.elect()
	inputs := make([]ownerInput, len(w.all))
	for i, d := range w.all {
		if d.isUp {
			inputs[i] = w.probeAndGatherInput(d)
		}
	}
	for i, d := range w.all {
		if !d.isUp {
			continue
		}
		state, mustNotFailBack := d.breaker.Update(w.now-d.startedAt, inputs[i])
		if mustNotFailBack && w.failback && w.pinned == nil && !d.isCut && slices.Index(w.all, w.owner) > i {
			w.logf("%s pins the share to %s", d.name, w.owner.name)
			w.pinned = w.owner
		}
		if state != d.state {
			w.logf("%s: %v", d.name, state)
		}
		d.state, d.notice = state, ParseOwnerNotice(d.breaker.Notice().Text())
		for path, s := range d.schedulers {
			d.reports[path] = s.Report(w.now)
			d.reports[path].HasReducedShare = state.Allowance() != FullShare
		}
	}
}

func (w *ownerWorld) probeAndGatherInput(d *simDirector) ownerInput {
	in := ownerInput{
		Name: d.name, ProbeInterval: d.schedulers[0].ProbeInterval(), Listener: NotListening, HasOtherFault: w.hasOtherFault(d),
		MayStartServer: w.servers == serverIsResource || w.programs != noPrograms, IsStartingServer: w.isStarting(d),
		HasOnlyResources:   w.servers == serverIsResource || w.programs == otherResource,
		DoesNoClientFail:   w.isIdle || w.areClientsServed() && !(w.isSecondPathUsed && d.isSecondPathBroken),
		AreProgramsStopped: d.ownsSince == 0 && (w.programs != roleScript || !d.hasOwned),
	}
	if w.servers == serverBehindIPVS {
		in.Listener = ListenerUnknown
	} else if w.servers != serverWithoutListener && w.serverRuns(d) {
		in.Listener = Listening
	}
	cluster := Cluster{Services: make([]Service, 1), ExpectsSYNACK: true, HasSingleOwner: true}
	for range d.schedulers {
		in.ReportsByPath = append(in.ReportsByPath, map[string]Report{})
	}
	for _, o := range w.all {
		if o != d && (!o.isUp || o.isCut || d.isCut) {
			continue
		}
		in.Directors = append(in.Directors, SingleModeDirector{
			Name: o.name, HasShare: o.ownsSince != 0, IsHealthy: !w.hasOutage(o) && !o.isDrained, HasOutage: w.hasOutage(o) && !o.isDrained, Notice: o.notice,
		})
		canBeProbed := o == w.owner && w.now-o.ownsSince >= 2*time.Second
		cluster.Directors = append(cluster.Directors, Director{Name: o.name, SendsReports: true, HasBuckets: canBeProbed, ResetsUnknownConns: canBeProbed})
		for path := range d.schedulers {
			in.ReportsByPath[path][o.name] = o.reports[path]
		}
	}
	for path, s := range d.schedulers {
		s.NoteReports(w.now, in.ReportsByPath[path])
		for _, a := range s.DueProbes(w.now, cluster) {
			s.RecordOutcome(w.now, a, w.outcomeOf(a, path))
		}
	}
	return in
}

// run lets time pass, and returns for how much of it clients were not served.
func (w *ownerWorld) run(d time.Duration) (unserved time.Duration) {
	for end := w.now + d; w.now < end; {
		if w.step(); !w.areClientsServed() {
			unserved += ownerSimStep
		}
	}
	return unserved
}

// do performs an action, such as "drain", on a director.
func (w *ownerWorld) do(action string, d *simDirector) {
	w.logf("-- %s %s", action, d.name)
	switch action {
	case "stop":
		d.isUp = false
	case "restart":
		w.start(d)
	case "boot-without-server":
		w.do("kill-server", d)
		w.start(d)
	case "boot-behind-firewall":
		d.isBlocked = true
		w.start(d)
	case "repair-all":
		for _, o := range w.all {
			o.isServerDead, o.isBlocked, o.isSecondPathBroken, o.isCut, o.isDrained, w.isFrozen = false, false, false, false, false, false
		}
	case "drain", "undrain":
		d.isDrained = action == "drain"
	case "freeze", "unfreeze":
		w.isFrozen = action == "freeze"
	case "move":
		if w.hasJoined(d) && !w.isFrozen && !d.isDrained && !w.hasOutage(d) {
			w.pinned = d
		}
	case "allow-list":
		w.dropsProbes = true
	case "use-path":
		w.isSecondPathUsed = true
	case "idle":
		w.isIdle = true
	case "cut", "heal":
		d.isCut = action == "cut"
	case "kill-server":
		if !d.isServerDead {
			d.isServerDead, d.diedAt = true, w.now
		}
	case "start-server":
		d.isServerDead = false
	case "block", "unblock":
		d.isBlocked = action == "block"
	case "break-path", "repair-path":
		d.isSecondPathBroken = action == "break-path"
	default:
		panic("no action " + action)
	}
}
