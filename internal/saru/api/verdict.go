package api

import (
	"cmp"
	"slices"
	"time"

	"saru/internal/saru/probe"
	"saru/internal/saru/verdict"
)

// StateUnknown is the state of a further share that does not answer.
const StateUnknown = "unknown"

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
	s := st.VerdictInput()
	own := &verdict.Report{State: st.State, StateReason: st.StateReason, Problems: slices.Concat(st.ListOwnProblems(), st.ListFilterProblems())}
	own.Missing = new(verdict.Roster).FindMissing(time.Now(), s.Members[1:], nil)
	texts := slices.Concat(st.LANFaults, st.Notify.Faults)
	if st.SyncdStatus == SyncdGoneMessage {
		texts = append(texts, SyncdGoneMessage)
	}
	for _, text := range texts {
		own.Problems = append(own.Problems, verdict.Problem{Kind: verdict.KindOther, Level: verdict.Degraded, Effect: "clients may be affected", Cause: text})
	}
	own.Normalize()
	s.Members[0].Report = own
	return verdict.Decide(s)
}

// VerdictInput returns what st shows of its own share. The caller adds the members' reports.
func (st *Status) VerdictInput() *verdict.Share {
	s := &verdict.Share{
		ID: st.Share.ID, HasAddresses: len(st.Share.VIPs) > 0, OnlyElects: st.Share.OnlyElects, HasSingleOwner: st.Share.Owner != "", UsesIPVS: st.Share.TrafficTarget != "local",
		IsFrozen: st.PlannedMovesFrozen, TotalBuckets: st.Share.TotalBuckets,
	}
	switch st.State {
	case StateWaiting:
		s.NotRunningReason = "waiting to start" + ReasonSuffix(st.StateReason)
	case StateUnknown:
		s.NotRunningReason = "no answer" + ReasonSuffix(st.StateReason)
	}
	if o := st.BucketOverlap; o != nil {
		s.OverlappingBuckets, s.OverlappingDirectors = o.OverlappingBuckets, o.Directors
	}
	isAnyReached := slices.ContainsFunc(st.Members, func(m MemberStatus) bool { return m.ProbeStatus.Result == ProbeResultReached })
	for _, m := range st.Members {
		p := &m.ProbeStatus
		s.Members = append(s.Members, verdict.Member{
			Name: m.Name, Addr: m.Addr, IsWitness: m.Role == "witness", State: m.State, StateReason: m.StateReason, OpenBuckets: m.OpenBuckets,
			SinceLastHeard: time.Duration(m.SinceLastHeardMS * float64(time.Millisecond)), HasPoorLink: m.HasPoorLink,
			Probes: verdict.ProbeResult{
				IsAnswered: p.Result == probe.ViewServing.String(), IsUnanswered: p.IsUnanswered(), IsAtFault: p.IsAtFault,
				IsSilentAlone: isAnyReached && p.Result == probe.ViewUnclear.String(), Failure: p.FailureText(), Since: p.ResultChangedAt,
				LikelyCause: p.LikelyCause, Remedy: p.Remedy,
			},
		})
	}
	if st.Share.IsRouted() {
		st.countRoutesAsBuckets(s)
	}
	if len(s.Members) == 0 {
		s.Members = []verdict.Member{{Name: st.Node}}
	}
	self := &s.Members[0]
	self.State = st.State
	self.StateReason = cmp.Or(st.StateReason, self.StateReason)
	self.IsWitness = st.Role == "witness"
	return s
}

// ListOwnProblems returns this director's problems that are not in its table of faults.
func (st *Status) ListOwnProblems() (all []verdict.Problem) {
	add := func(when bool, kind, effect, cause, remedy string) {
		if when {
			all = append(all, verdict.Problem{Kind: kind, Level: verdict.Degraded, Effect: effect, Cause: cause, Remedy: remedy})
		}
	}
	add(st.ReloadError != "", verdict.KindReloadRefused, "the old configuration stays in force", "the last reload was refused: "+st.ReloadError, "correct the file and run 'saru reload'")
	if st.State == StateWaiting || st.State == StateUnknown {
		return all
	}
	for _, ofHost := range groupLastingConflicts(st.AddressConflicts) {
		cause, remedy := describeConflicts(ofHost)
		add(true, verdict.KindAddressConflict, "clients may go to the wrong host", cause, remedy)
	}
	for i := range st.RejectedPeers {
		add(true, verdict.KindPeerRejected, "a node is kept out of the cluster", st.RejectedPeers[i].Text(), "")
	}
	add(st.Share.DivisionBlockedReason != "", verdict.KindDivisionBlocked, "connections of one client may reach different directors",
		"the share keeps its old division: "+st.Share.DivisionBlockedReason, "")
	add(st.MetricsListenError != "", verdict.KindMetrics, "metrics are not served yet", st.MetricsListenError, "free the port, or change control.metrics")
	// Only an election depends on punctual heartbeats in mode routed.
	add(!st.Engine.HasRealtimePriority && (!st.Share.IsRouted() || st.Share.Failback != nil), verdict.KindNoRealtimePriority, "high load can cause a false failover", "saru has no real-time priority", "its log says why")
	return all
}

// ListFilterProblems returns the problems that reading the kernel's filter has shown. They stay
// on this director, since they cost too much to look for every second. The others learn of a
// broken filter when this director gives up its clients.
func (st *Status) ListFilterProblems() []verdict.Problem {
	p := verdict.Problem{Kind: verdict.KindFilter, Level: verdict.Degraded, Effect: "clients may get nothing here for a moment"}
	switch {
	case len(st.Share.VIPs) == 0 || st.Share.IsRouted() || st.State == StateWaiting || st.State == StateUnknown:
		return nil
	case st.Filter.ReadError != "":
		p.Cause = "cannot read the kernel's filter: " + st.Filter.ReadError
	case !st.Filter.IsIntact:
		p.Cause = "another program changed the packet filter"
	case st.Share.OpenBuckets > 0 && st.Share.LeaseLeftMS == 0:
		p.Cause = "its lease has lapsed"
	default:
		return nil
	}
	return []verdict.Problem{p}
}

// A ForgetRequest is the body of POST /forget. It names a missing node by either field, or both.
type ForgetRequest struct {
	Name string `json:"name"`
	Addr string `json:"addr"`
}
