package probe

import (
	"maps"
	"slices"
)

// A Reach says whether a director hears others on the clients' LAN that are no
// directors: the router, real servers.
type Reach uint8

// The values of Reach.
const (
	NotKnown Reach = iota
	HearsNobody
	HearsOthers
)

// A Report holds one director's views of the others.
type Report struct {
	Views   map[string]View // by name; those that are Unknown are left out
	Touched bool            // a Touch was answered recently, through any director
	Reach   Reach
	Out     bool // by its Standing it has not its whole share itself
}

// A Finding is the verdict of all reports on one director.
type Finding struct {
	Fault  bool
	View   View     // of those that speak against it; else the best that anybody has
	By     []string // the directors with that view, sorted
	Beside string   // if Fault: another director, which serves or hears others
	Alike  bool     // it fails, and so do all that have their whole share: the service is down
}

// Judge returns the verdict on the director called name. The same reports give the same
// verdict everywhere.
//
// A director that answers any peer's probes is not at fault. A fault needs such a
// director for comparison, so all directors are never at fault at once.
func Judge(name string, reports map[string]Report) Finding {
	f := accuse(name, reports)
	f.Alike = !f.Fault && f.View.Fails() && reports[name].Reach != HearsNobody && othersFail(name, reports)
	return f
}

// othersFail reports whether other directors with their whole share were probed, and all
// in vain.
func othersFail(name string, reports map[string]Report) (probed bool) {
	for _, r := range reports {
		for other, v := range r.Views {
			switch {
			case other == name || reports[other].Out:
			case !v.Fails():
				return false
			default:
				probed = true
			}
		}
	}
	return probed
}

// accuse is Judge without Finding.Alike.
func accuse(name string, reports map[string]Report) Finding {
	by := map[View][]string{}
	witnesses, touched := 0, false
	for _, who := range slices.Sorted(maps.Keys(reports)) {
		r := reports[who]
		touched = touched || r.Touched
		if who == name {
			continue
		}
		witnesses++
		if v := r.Views[name]; v != Unknown {
			by[v] = append(by[v], who)
		}
	}
	for _, v := range []View{Serves, Doubtful, Unclear} {
		if len(by[v]) > 0 {
			return Finding{View: v, By: by[v]}
		}
	}
	var f Finding
	against := 0
	for _, v := range []View{Silent, Refuses, Unserved} {
		against += len(by[v])
		if len(by[v]) > len(f.By) {
			f = Finding{View: v, By: by[v]}
		}
	}
	if against == 0 || against < min(2, witnesses) || f.View == Silent && !touched {
		return f
	}
	from := slices.Sorted(maps.Keys(reports))
	if f.View == Unserved && witnesses > 1 {
		from = f.By // by source hashing all that one tries may meet the same dead real server
	}
	if f.Beside = served(name, from, reports); f.Beside == "" && reports[name].Reach == HearsNobody {
		i := slices.IndexFunc(f.By, func(who string) bool { return reports[who].Reach == HearsOthers && !reports[who].Out })
		if i >= 0 {
			f.Beside = f.By[i]
		}
	}
	f.Fault = f.Beside != ""
	return f
}

// served returns a director other than name that has its whole share and answers probes,
// or "".
func served(name string, from []string, reports map[string]Report) string {
	for _, who := range from {
		views := reports[who].Views
		for _, other := range slices.Sorted(maps.Keys(views)) {
			if other != name && views[other] == Serves && !reports[other].Out {
				return other
			}
		}
	}
	return ""
}
