package saru

import (
	"cmp"
	"context"
	"slices"
	"time"

	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/lease/engine"
	"saru/internal/saru/verdict"
)

// This file gathers the input of the verdict on a share. The comment of package fault shows the
// whole path.

// decideVerdict returns the verdict on the share as of st. filter is nil for a share without one.
func (rs *runningShare) decideVerdict(ctx context.Context, st *api.Status, snap *engine.StateReport, filter *fault.FilterReading) (*verdict.Verdict, error) {
	s := newVerdictInput(st)
	own, err := rs.makeReport(ctx, st, s, filter)
	if err != nil {
		return nil, err
	}
	rs.addReports(s, own)
	if s.IsRouted && len(st.Share.PreferredOwners) > 0 {
		addElectionToVerdictInput(s, snap.Members)
	}
	// In a planned move the old director keeps a bucket's established flows until the new one
	// has opened the bucket.
	establishedBuckets := 0
	for _, m := range snap.Members {
		establishedBuckets += m.Rest
	}
	rs.reports.mu.Lock()
	defer rs.reports.mu.Unlock()
	isGapNew := s.HasJustStarted || time.Since(rs.reports.allBucketsOpenAt) < maxMoveGap
	s.IsMoving = isGapNew && establishedBuckets >= s.TotalBuckets
	return verdict.Decide(s), nil
}

// decideWithoutEngine returns the verdict on a share that waits or does not answer, as situation
// says. Such a share has no table of faults, and knows no other member.
func decideWithoutEngine(st *api.Status, situation string) *verdict.Verdict {
	own := &verdict.Report{State: st.State, StateReason: st.StateReason}
	own.AddFaults((&fault.Readings{ReloadError: st.ReloadError, FileError: st.FileError}).Faults())
	own.Normalize()
	return verdict.Decide(&verdict.Share{
		ID: st.Share.ID, NotRunningReason: situation + api.ReasonSuffix(st.StateReason),
		Members: []verdict.Member{{Name: st.Node, IsWitness: st.Role == "witness", State: st.State, StateReason: st.StateReason, Report: own}},
	})
}

// newVerdictInput returns what the settings, heartbeats and probes in st show of a running share.
func newVerdictInput(st *api.Status) *verdict.Share {
	s := &verdict.Share{
		ID: st.Share.ID, HasAddresses: len(st.Share.VIPs) > 0, OnlyElects: st.Share.OnlyElects, UsesIPVS: st.Share.TrafficTarget != "local", IsFrozen: st.PlannedMovesFrozen,
	}
	isAnyReached := slices.ContainsFunc(st.Members, func(m api.MemberStatus) bool { return m.ProbeStatus.Result == api.ProbeResultReached })
	for _, m := range st.Members {
		p := &m.ProbeStatus
		s.Members = append(s.Members, verdict.Member{
			Name: m.Name, Addr: m.Addr, IsWitness: m.Role == "witness", State: m.State, StateReason: m.StateReason,
			SinceLastHeard: time.Duration(m.SinceLastHeardMS * float64(time.Millisecond)), HasPoorLink: m.HasPoorLink,
			Probes: verdict.ProbeResult{
				IsAnswered: p.Result == proberules.ViewServing.String(), IsUnanswered: p.IsUnanswered(), IsAtFault: p.IsAtFault,
				IsUnconfirmed: p.IsUnconfirmed, IsAnsweredAgain: p.IsAnsweredAgain, IsPortClosed: p.IsPortClosed,
				IsSilentAlone: isAnyReached && p.Result == proberules.ViewUnclear.String(), Failure: p.FailureText(), Since: p.ResultChangedAt,
				LikelyCause: p.LikelyCause, Remedy: p.Remedy, AreBlocked: p.Result == api.ProbeResultBlocked, HasIdleClients: p.HasIdleClients,
			},
		})
	}
	self := &s.Members[0]
	self.State, self.StateReason = st.State, cmp.Or(st.StateReason, self.StateReason)
	self.IsWitness = st.Role == "witness"
	// A witness learns the mode from the directors, so the status decides here, not rs.mode.
	if st.Share.IsRouted() {
		addRoutesToVerdictInput(s, st)
		return s
	}
	s.HasSingleOwner, s.TotalBuckets = st.Share.Owner != "", st.Share.TotalBuckets
	for i, m := range st.Members {
		s.Members[i].OpenBuckets = m.OpenBuckets
	}
	if o := st.BucketOverlap; o != nil {
		s.OverlappingBuckets, s.OverlappingDirectors = o.OverlappingBuckets, o.Directors
	}
	return s
}

// addReports gives each member of s its report.
func (rs *runningShare) addReports(s *verdict.Share, own *verdict.Report) {
	x := &rs.reports
	now := time.Now()
	s.Members[0].Report = own
	s.Members[0].LacksBindAddr = rs.share.hostNetwork.lacksBindAddr.Load()
	x.mu.Lock()
	defer x.mu.Unlock()
	s.HasJustStarted = x.startedAt.IsZero() || now.Sub(x.startedAt) < firstHeartbeatsTime
	for i := 1; i < len(s.Members); i++ {
		m := &s.Members[i]
		var known bool
		m.Report, known = x.inbox.Report(now, m.Name)
		m.IsReportUnknown = !known
		m.LacksBindAddr = rs.prober.LacksBindAddr(m.Name)
	}
	x.recent.Mark(now, s)
}
