package probe

import (
	"maps"
	"slices"
)

// A Reach states whether a director hears other hosts than directors on the clients' LAN, such
// as the router or real servers.
type Reach uint8

// The values of Reach.
const (
	ReachUnknown Reach = iota
	HearsNobody
	HearsOthers
)

// A Report holds one director's views of the others.
type Report struct {
	// Views has the view of each watched director, by name. Views that are Unknown are left
	// out.
	Views map[string]View
	// ACKAnswered means that an ACK probe was answered recently, through any director.
	ACKAnswered bool
	Reach       Reach
	// ShareReduced means that the sender's own breaker does not allow it its full share.
	ShareReduced bool
}

// An Assessment is what all reports together show about one director.
type Assessment struct {
	AtFault bool
	// View is the most common failing view if all reporters see a failure. Otherwise it is the
	// best view that any reporter has.
	View View
	// Reporters names the directors that have that view, sorted.
	Reporters []string
	// ComparedWith is set if AtFault is. It names another director, which serves or hears
	// other hosts.
	ComparedWith string
	// AllFail means that the director fails, and so do all that have their full share. So the
	// service is down.
	AllFail bool
}

// Assess returns the assessment of the director called name. The same reports give the same
// result on every director.
//
// A director that answers any peer's probes is not at fault. A fault needs such a
// director for comparison, so all directors are never at fault at once.
func Assess(name string, reports map[string]Report) Assessment {
	a := weighViews(name, reports)
	a.AllFail = !a.AtFault && a.View.Fails() && reports[name].Reach != HearsNobody && allOthersFail(name, reports)
	return a
}

// allOthersFail reports whether other directors with their full share were probed, and all of
// them failed.
func allOthersFail(name string, reports map[string]Report) (probed bool) {
	for _, r := range reports {
		for other, v := range r.Views {
			switch {
			case other == name || reports[other].ShareReduced:
			case !v.Fails():
				return false
			default:
				probed = true
			}
		}
	}
	return probed
}

// weighViews is Assess without Assessment.AllFail.
func weighViews(name string, reports map[string]Report) Assessment {
	reportersOf := map[View][]string{}
	otherReporters, ackAnswered := 0, false
	for _, who := range slices.Sorted(maps.Keys(reports)) {
		r := reports[who]
		ackAnswered = ackAnswered || r.ACKAnswered
		if who == name {
			continue
		}
		otherReporters++
		if v := r.Views[name]; v != Unknown {
			reportersOf[v] = append(reportersOf[v], who)
		}
	}
	for _, v := range []View{Serving, Doubtful, Unclear} {
		if len(reportersOf[v]) > 0 {
			return Assessment{View: v, Reporters: reportersOf[v]}
		}
	}
	var a Assessment
	failingReports := 0
	for _, v := range []View{Silent, Refusing, NoRealServer} {
		failingReports += len(reportersOf[v])
		if len(reportersOf[v]) > len(a.Reporters) {
			a = Assessment{View: v, Reporters: reportersOf[v]}
		}
	}
	if failingReports == 0 || failingReports < min(2, otherReporters) || a.View == Silent && !ackAnswered {
		return a
	}
	comparers := slices.Sorted(maps.Keys(reports))
	if a.View == NoRealServer && otherReporters > 1 {
		// With source hashing, all probes of one sender may meet the same dead real server. So
		// only the reporters' own views of other directors count.
		comparers = a.Reporters
	}
	if a.ComparedWith = findServingPeer(name, comparers, reports); a.ComparedWith == "" && reports[name].Reach == HearsNobody {
		i := slices.IndexFunc(a.Reporters, func(who string) bool { return reports[who].Reach == HearsOthers && !reports[who].ShareReduced })
		if i >= 0 {
			a.ComparedWith = a.Reporters[i]
		}
	}
	a.AtFault = a.ComparedWith != ""
	return a
}

// findServingPeer returns a director other than name that has its full share and answers the
// probes of one of reporters. It returns "" if there is none.
func findServingPeer(name string, reporters []string, reports map[string]Report) string {
	for _, who := range reporters {
		views := reports[who].Views
		for _, other := range slices.Sorted(maps.Keys(views)) {
			if other != name && views[other] == Serving && !reports[other].ShareReduced {
				return other
			}
		}
	}
	return ""
}
