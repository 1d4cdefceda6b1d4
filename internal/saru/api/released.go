package api

import (
	"cmp"
	"slices"
	"time"

	"saru/internal/saru/fault"
	"saru/internal/saru/verdict"
)

// This file serves only the daemons of 0.1.0 and 0.2.0, which send no verdict. It reads their
// status, and takes nothing new: today's daemon has its verdict from ../verdict.go.

// ClusterVerdict returns the verdict on the whole cluster. A daemon of a release before 0.3
// sends none, as during an upgrade. The verdict then covers what its status shows.
func (st *Status) ClusterVerdict() *verdict.Verdict {
	if st.Verdict != nil {
		return st.Verdict
	}
	shares := []verdict.ShareVerdict{{ID: st.Share.ID, Verdict: st.decideWithoutReports()}}
	for _, o := range st.allShares()[1:] {
		other := Status{
			Node: st.Node, Role: st.Role, State: o.State, StateReason: o.StateReason, Share: o.Share, Filter: o.Filter, Members: o.Members, BucketOverlap: o.BucketOverlap,
			Engine: st.Engine, ReloadError: st.ReloadError, PlannedMovesFrozen: st.PlannedMovesFrozen,
		}
		shares = append(shares, verdict.ShareVerdict{ID: o.Share.ID, Verdict: other.decideWithoutReports()})
	}
	return verdict.Combine(shares)
}

// decideWithoutReports returns the verdict on st's own share, from st alone.
func (st *Status) decideWithoutReports() *verdict.Verdict {
	s := &verdict.Share{
		ID: st.Share.ID, HasAddresses: len(st.Share.VIPs) > 0, HasSingleOwner: st.Share.Owner != "", UsesIPVS: st.Share.TrafficTarget != "local",
		IsFrozen: st.PlannedMovesFrozen, TotalBuckets: st.Share.TotalBuckets,
	}
	if o := st.BucketOverlap; o != nil {
		s.OverlappingBuckets, s.OverlappingDirectors = o.OverlappingBuckets, o.Directors
	}
	isAnyReached := slices.ContainsFunc(st.Members, func(m MemberStatus) bool { return m.ProbeStatus.Result == ProbeResultReached })
	for _, m := range st.Members {
		p := &m.ProbeStatus
		s.Members = append(s.Members, verdict.Member{
			Name: m.Name, Addr: m.Addr, IsWitness: m.Role == "witness", State: m.State, StateReason: m.StateReason, OpenBuckets: m.OpenBuckets,
			SinceLastHeard: time.Duration(m.SinceLastHeardMS * float64(time.Millisecond)),
			Probes: verdict.ProbeResult{
				IsAnswered: p.Result == ProbeResultServing, IsUnanswered: p.IsUnanswered(), IsAtFault: p.IsAtFault,
				IsSilentAlone: isAnyReached && p.Result == ProbeResultUnclear, Failure: p.FailureText(), Since: p.ResultChangedAt,
			},
		})
	}
	if len(s.Members) == 0 {
		s.Members = []verdict.Member{{Name: st.Node}}
	}
	self := &s.Members[0]
	self.State, self.StateReason = st.State, cmp.Or(st.StateReason, self.StateReason)
	self.IsWitness = st.Role == "witness"
	self.Report = &verdict.Report{State: st.State, StateReason: st.StateReason, Missing: new(verdict.Roster).FindMissing(time.Now(), s.Members[1:], nil)}
	readings := fault.Readings{ReloadError: st.ReloadError}
	switch st.State {
	case StateWaiting:
		s.NotRunningReason = "waiting to start" + ReasonSuffix(st.StateReason)
	case StateUnknown:
		s.NotRunningReason = "no answer" + ReasonSuffix(st.StateReason)
	default:
		readings = st.readReleasedStatus()
	}
	self.Report.AddFaults(readings.Faults())
	texts := slices.Concat(st.LANFaults, st.Notify.Faults)
	if st.SyncdStatus == SyncdGoneMessage {
		texts = append(texts, SyncdGoneMessage)
	}
	for _, text := range texts {
		self.Report.Problems = append(self.Report.Problems, verdict.Problem{Kind: verdict.KindOther, Level: verdict.Degraded, Effect: "clients may be affected", Cause: text})
	}
	self.Report.Normalize()
	return verdict.Decide(s)
}

func (st *Status) readReleasedStatus() fault.Readings {
	r := fault.Readings{
		ReloadError: st.ReloadError, DivisionBlockedReason: st.Share.DivisionBlockedReason, MetricsListenError: st.MetricsListenError,
		AddressConflicts: st.AddressConflicts, RejectedPeers: st.RejectedPeers, LacksRealtimePriority: !st.Engine.HasRealtimePriority,
	}
	if len(st.Share.VIPs) > 0 {
		r.Filter = &fault.FilterReading{Error: st.Filter.ReadError, IsIntact: st.Filter.IsIntact, HasLapsedLease: st.Share.OpenBuckets > 0 && st.Share.LeaseLeftMS == 0}
	}
	return r
}
