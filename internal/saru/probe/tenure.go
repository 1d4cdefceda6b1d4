package probe

import (
	"slices"
	"time"
)

// restFor is how long a director stays without the share after it gave it up.
const restFor = time.Minute

// A Tenure takes the place of Judge and Standing where one director has the whole share.
// A standby accepts no probes, so the owner can be compared only with its successor:
//
//	Whole ──probes that used to be answered fail, and a standby is left──► None
//	  ▲                                                                     │
//	  └──────────── all others have failed too, or a minute has passed ─────┘
//
// A director gives the share up once for each outage. So dead real servers do not keep
// the share moving, and a firewall that never let probes in does not move it at all.
//
// The zero value is Whole.
type Tenure struct {
	part     Part
	since    time.Duration // of None
	well     time.Duration // when it was last not at fault
	answered map[int]bool  // the ways with an answered probe since it last gave up
}

// Update returns the part of the director called name. ways has all reports on each way.
// suspect is set when the director returns to Whole and nothing has cleared it: it may
// stand by, but must not take the share from a working owner.
func (t *Tenure) Update(now time.Duration, name string, ways []map[string]Report) (part Part, suspect bool) {
	if t.answered == nil {
		t.answered = map[int]bool{}
	}
	fault, cleared := false, false
	for way, reports := range ways {
		for other := range reports {
			t.answered[way] = t.answered[way] || accuse(other, reports).View == Serves
		}
		fault = fault || t.answered[way] && replaceable(name, reports)
		cleared = cleared || lastFails(name, reports)
	}
	if !fault || t.part == None {
		t.well = now
	}
	switch {
	case now-t.well >= faultFor:
		t.part, t.since, t.answered = None, now, nil
	case t.part == None && (cleared || now-t.since >= restFor):
		t.part, suspect = Whole, !cleared
	}
	return t.part, suspect
}

// replaceable reports whether all probes of a director fail, and one of their senders
// could take over. A sender that hears nobody on the LAN is at fault itself.
func replaceable(name string, reports map[string]Report) bool {
	f := accuse(name, reports)
	return f.View >= Unserved && slices.ContainsFunc(f.By, func(by string) bool {
		return !reports[by].Out && reports[by].Reach != HearsNobody
	})
}

// lastFails reports whether the share has reached the last director besides name, and
// fails there too.
func lastFails(name string, reports map[string]Report) (fails bool) {
	for other, r := range reports {
		if other == name || r.Out {
			continue
		}
		if accuse(other, reports).View < Unserved {
			return false
		}
		fails = true
	}
	return fails
}
