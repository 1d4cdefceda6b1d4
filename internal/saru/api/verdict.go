package api

import (
	"cmp"
	"slices"
	"time"

	"saru/internal/saru/fault"
	"saru/internal/saru/verdict"
)

// This file turns a status into the input of package verdict.

// DecideWithoutEngine returns the verdict on a share that waits or does not answer, as situation
// says. Such a share has no table of faults, and knows no other member.
func DecideWithoutEngine(st *Status, situation string) *verdict.Verdict {
	own := &verdict.Report{State: st.State, StateReason: st.StateReason}
	own.AddFaults((&fault.Readings{ReloadError: st.ReloadError, FileError: st.FileError}).Faults())
	own.Normalize()
	return verdict.Decide(&verdict.Share{
		ID: st.Share.ID, NotRunningReason: situation + ReasonSuffix(st.StateReason),
		Members: []verdict.Member{{Name: st.Node, IsWitness: st.Role == "witness", State: st.State, StateReason: st.StateReason, Report: own}},
	})
}

// NewVerdictInput returns what the settings, heartbeats and probes in st show of a running share.
func NewVerdictInput(st *Status) *verdict.Share {
	s := &verdict.Share{
		ID: st.Share.ID, HasAddresses: len(st.Share.VIPs) > 0, OnlyElects: st.Share.OnlyElects, UsesIPVS: st.Share.TrafficTarget != "local", IsFrozen: st.PlannedMovesFrozen,
		LacksMajority: st.Quorum.VotersHeard < st.Quorum.VotersNeeded,
	}
	isAnyReached := slices.ContainsFunc(st.Members, func(m MemberStatus) bool { return m.ProbeStatus.Result == ProbeResultReached })
	for _, m := range st.Members {
		p := &m.ProbeStatus
		s.Members = append(s.Members, verdict.Member{
			Name: m.Name, Addr: m.Addr, IsWitness: m.Role == "witness", State: m.State, StateReason: m.StateReason,
			SinceLastHeard: time.Duration(m.SinceLastHeardMS * float64(time.Millisecond)), HasPoorLink: m.HasPoorLink, Primary: m.Primary,
			IsOverdue: m.SinceLastHeardMS > st.Share.LeaseMS,
			Probes: verdict.ProbeResult{
				IsAnswered: p.Result == ProbeResultServing, IsUnanswered: p.IsUnanswered(), IsAtFault: p.IsAtFault,
				IsUnconfirmed: p.IsUnconfirmed, IsAnsweredAgain: p.IsAnsweredAgain, IsPortClosed: p.IsPortClosed,
				IsSilentAlone: isAnyReached && p.Result == ProbeResultUnclear, Failure: p.FailureText(), Since: p.ResultChangedAt,
				LikelyCause: p.LikelyCause, Remedy: p.Remedy, AreBlocked: p.Result == ProbeResultBlocked, HasIdleClients: p.HasIdleClients,
				CrossPoorLinks: haveOnlyPoorLinks(p.ProbingDirectors, st.Members),
			},
		})
	}
	self := &s.Members[0]
	self.State, self.StateReason = st.State, cmp.Or(st.StateReason, self.StateReason)
	self.IsWitness = st.Role == "witness"
	// A witness learns the mode from the directors, so the status decides here.
	if st.Share.IsRouted() {
		addRoutesToVerdictInput(s, st)
		return s
	}
	s.HasSingleOwner, s.TotalBuckets = st.Share.Owner != "", st.Share.TotalBuckets
	for i, m := range st.Members {
		s.Members[i].OpenBuckets = m.OpenBuckets
		if spread := st.Share.Spread; spread != nil {
			s.Members[i].HasNoAddress = !slices.ContainsFunc(spread.Addresses, func(a DealtAddress) bool { return a.Director == m.Name })
		}
	}
	s.DealsAddresses = st.Share.dealsAddresses()
	if spread := st.Share.Spread; spread != nil {
		vips, _ := spread.list("", false)
		hops, _ := spread.list("", true)
		s.UnansweredAddrs = slices.Concat(vips, hops)
	}
	if o := st.BucketOverlap; o != nil {
		s.OverlappingBuckets, s.OverlappingDirectors = o.OverlappingBuckets, o.Directors
	}
	return s
}

// haveOnlyPoorLinks reports whether there are names, and all those members lose packets.
func haveOnlyPoorLinks(names []string, members []MemberStatus) bool {
	hasGoodLink := func(m MemberStatus) bool { return !m.HasPoorLink && slices.Contains(names, m.Name) }
	return len(names) > 0 && !slices.ContainsFunc(members, hasGoodLink)
}

// ListRouterTargets names the directors to which the routers should send clients. They choose the
// preferred routes, or else those of last resort.
func ListRouterTargets(members []MemberStatus) []string {
	preferred, lastResorts := []string{}, []string{}
	for _, m := range members {
		switch {
		case m.State == "left" || m.State == "unreachable" || m.Role == "witness":
		case m.Route != nil && m.Route.IsUnrouted:
		case m.Route == nil && m.State == "ready":
			// Until a director's report has arrived, its heartbeats are the best guess.
			preferred = append(preferred, m.Name)
		case m.Route != nil && m.Route.IsPreferred:
			preferred = append(preferred, m.Name)
		case m.Route != nil && m.Route.IsLastResort:
			lastResorts = append(lastResorts, m.Name)
		}
	}
	if len(preferred) == 0 {
		return lastResorts
	}
	return preferred
}

// addRoutesToVerdictInput tells the verdict which directors have clients.
func addRoutesToVerdictInput(s *verdict.Share, st *Status) {
	s.IsRouted = true
	s.LacksElectedDirector = len(st.Share.PreferredOwners) > 0 && st.Share.Owner == ""
	targets := ListRouterTargets(st.Members)
	for i := range s.Members {
		s.Members[i].HasBestRoute = slices.Contains(targets, s.Members[i].Name)
	}
}
