package proberules

import (
	"maps"
	"slices"
)

// A LANReach states whether a director hears other hosts than directors on the clients' LAN, such
// as the router or real servers.
type LANReach uint8

// These are the values of LANReach.
const (
	ReachUnknown LANReach = iota
	HearsNoLANHost
	HearsLANHosts
)

// A Report holds the results of the probes that one director has sent through the others.
type Report struct {
	// ViewByDirector has the result for each probed director, by name. Results that are
	// ViewUnknown are left out.
	ViewByDirector map[string]View
	// WasACKProbeAnswered means that an ACK probe was answered recently, through any director.
	WasACKProbeAnswered bool
	LANReach            LANReach
	// HasReducedShare means that the sender has given up some or all of its buckets, because
	// probes through it failed.
	HasReducedShare bool
	// Services has the results for the single services.
	Services ServiceResults
	// FailedByDirector has those services of the list that fail through a director, and are answered
	// through another.
	FailedByDirector map[string]ServiceSet
	// BlockedServices has those of Services' list at which probes fail, and which answer the sender's clients.
	BlockedServices ServiceSet
	// RouterID identifies the router that the probes were handed to. It is 0 if there is none, and
	// in the reports of release 0.2.0.
	RouterID uint16
}

// An Assessment is the conclusion about one director, drawn from the probe reports of all
// directors.
type Assessment struct {
	IsAtFault bool
	// View is the most common failing view if all reporters see a failure. Otherwise it is the
	// best view that any reporter has.
	View View
	// Reporters names the directors that have that view, sorted.
	Reporters []string
	// WorkingPeer is set if IsAtFault is. It names another director that answers probes or
	// hears LAN hosts, which shows that the failure is not common to all.
	WorkingPeer string
	// FailedServices is set if the director is at fault only because of these services.
	FailedServices ServiceSet
	// AllDirectorsFail means that the director fails, and so do all that have their full
	// share. So the service is down.
	AllDirectorsFail bool
}

// Assess returns the assessment of the director called name. The same reports give the same
// result on every director.
//
// A director that answers any peer's probes is not at fault. A director is only found at fault
// by comparison with a working one, so all directors are never at fault at once.
func Assess(name string, reports map[string]Report) Assessment {
	a := combineViews(name, reports)
	failsWithoutBlame := a.View.IsFailing() && !a.IsAtFault
	hasLostLAN := reports[name].LANReach == HearsNoLANHost
	a.AllDirectorsFail = failsWithoutBlame && !hasLostLAN && allOthersFail(name, reports)
	return a
}

// ListFailedServices returns the services that all probers of a director find to fail through it, while
// they are answered through another director, and serve no client here.
func ListFailedServices(name string, reports map[string]Report) ServiceSet {
	own := reports[name]
	failed, probers := ^own.BlockedServices, 0
	for _, r := range reports {
		if _, hasView := r.ViewByDirector[name]; hasView && r.Services.ListID == own.Services.ListID {
			failed &= r.FailedByDirector[name]
			probers++
		}
	}
	if probers == 0 || probers < min(2, len(reports)-1) {
		return 0
	}
	return failed
}

// AssessByService is like Assess, but also finds a director at fault for single services. That takes
// a director through which no service fails, and no sign of dead real servers.
func AssessByService(name string, reports map[string]Report) Assessment {
	a := Assess(name, reports)
	failed := ListFailedServices(name, reports)
	all := slices.Collect(maps.Values(reports))
	mayServersBeDead := slices.ContainsFunc(all, func(r Report) bool { return r.Services.HasScatteredFailures })
	if a.View.IsFailing() || failed == 0 {
		return a
	}
	// Such a director must not pass a trial.
	a.View = ViewDoubtful
	if mayServersBeDead {
		return a
	}
	for _, peer := range slices.Sorted(maps.Keys(reports)) {
		failsAny := slices.ContainsFunc(all, func(r Report) bool { return r.FailedByDirector[peer] != 0 })
		if !failsAny && !reports[peer].HasReducedShare && combineViews(peer, reports).View == ViewServing {
			return Assessment{IsAtFault: true, View: ViewNoRealServer, Reporters: a.Reporters, WorkingPeer: peer, FailedServices: failed}
		}
	}
	return a
}

// allOthersFail reports whether other directors with their full share were probed, and all of
// them failed.
func allOthersFail(name string, reports map[string]Report) (probed bool) {
	for _, r := range reports {
		for other, v := range r.ViewByDirector {
			switch {
			case other == name || reports[other].HasReducedShare:
			case !v.IsFailing():
				return false
			default:
				probed = true
			}
		}
	}
	return probed
}

// combineViews combines all directors' probe results for the director called name. It is
// Assess, except that it leaves AllDirectorsFail unset.
//
// BUG(probes): If all directors have just got their buckets, at a start or after ackAnswerLifetime without any,
// no ACK probe has been answered. A silent director then keeps its share until its peer answers one, some seconds late.
func combineViews(name string, reports map[string]Report) Assessment {
	reportersOf := map[View][]string{}
	otherReporters, ackAnswered := 0, false
	for _, who := range slices.Sorted(maps.Keys(reports)) {
		r := reports[who]
		ackAnswered = ackAnswered || r.WasACKProbeAnswered
		if who == name {
			continue
		}
		otherReporters++
		if v := r.ViewByDirector[name]; v != ViewUnknown {
			reportersOf[v] = append(reportersOf[v], who)
		}
	}
	for _, v := range []View{ViewServing, ViewDoubtful, ViewUnclear} {
		if len(reportersOf[v]) > 0 {
			return Assessment{View: v, Reporters: reportersOf[v]}
		}
	}
	var a Assessment
	failingReports := 0
	for _, v := range []View{ViewSilent, ViewRefusing, ViewNoRealServer} {
		failingReports += len(reportersOf[v])
		if len(reportersOf[v]) > len(a.Reporters) {
			a = Assessment{View: v, Reporters: reportersOf[v]}
		}
	}
	hasTooFewReports := failingReports == 0 || failingReports < min(2, otherReporters)
	// If firewalls drop the ACK probes, dead real servers can explain a silence, but not that of all hosts.
	isSilenceUnproven := a.View == ViewSilent && !ackAnswered && reports[name].LANReach != HearsNoLANHost
	if hasTooFewReports || isSilenceUnproven {
		return a
	}
	comparers := slices.Sorted(maps.Keys(reports))
	if a.View == ViewNoRealServer && otherReporters > 1 {
		// With source hashing, all probes of one sender may meet the same dead real server. So
		// only the reporters' own views of other directors count.
		comparers = a.Reporters
	}
	a.WorkingPeer = findServingPeer(name, comparers, reports)
	if a.WorkingPeer == "" && reports[name].LANReach == HearsNoLANHost {
		a.WorkingPeer = findPeerOnLAN(a.Reporters, reports)
	}
	a.IsAtFault = a.WorkingPeer != ""
	return a
}

// findPeerOnLAN returns one of reporters that has its full share and hears hosts on the LAN, or "".
func findPeerOnLAN(reporters []string, reports map[string]Report) string {
	for _, who := range reporters {
		if r := reports[who]; r.LANReach == HearsLANHosts && !r.HasReducedShare {
			return who
		}
	}
	return ""
}

// findServingPeer returns a director other than name that has its full share and answers the
// probes of one of reporters. It returns "" if there is none.
func findServingPeer(name string, reporters []string, reports map[string]Report) string {
	for _, who := range reporters {
		views := reports[who].ViewByDirector
		for _, other := range slices.Sorted(maps.Keys(views)) {
			if other != name && views[other] == ViewServing && !reports[other].HasReducedShare {
				return other
			}
		}
	}
	return ""
}
