package saru

import (
	"context"
	"slices"
	"sync"
	"time"

	"saru/internal/base/task"
	"saru/internal/daemon/eventlog"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/host/daemons"
	"saru/internal/saru/lease/engine"
	"saru/internal/saru/routedmode"
	"saru/internal/saru/verdict"
	"saru/internal/saru/verdict/faultlog"
	"saru/internal/saru/verdict/reports"
	"saru/membership"
)

// This file gathers this director's report, and the input of the verdict. The comment of package
// fault shows the whole path.

const (
	// reportInterval is how often a director renews its own report, and looks for new ones of
	// the others.
	reportInterval = time.Second
	// quickReportInterval replaces it while a director joins, and for reportInterval afterwards. The
	// verdict would otherwise turn healthy up to two seconds late.
	quickReportInterval = 250 * time.Millisecond
)

// exchangeReports publishes this director's report, and fetches those of the others whenever
// they change, until ctx ends.
func (rs *runningShare) exchangeReports(ctx context.Context) error {
	var fetches sync.WaitGroup
	defer fetches.Wait()
	rs.reports.NoteStart()
	var recorder faultlog.Recorder
	var routes routedmode.PeerRouteLog
	witnesses := daemons.NewWitnessRecorder(rs.live.Start, rs.share == rs.process.shares[0])
	headline := ""
	var lastJoinSeenAt time.Time
	defer task.Wake(rs.process.verdictChanges)
	for {
		for _, name := range rs.reports.ReserveOutdated() {
			fetches.Go(func() { rs.reports.Fetch(ctx, name) })
		}
		st, _, err := rs.protocolStatus(ctx)
		if err != nil {
			return nil // The engine fails to answer only when ctx has ended.
		}
		rs.roles.Observe(st, time.Now())
		rs.clusterOfEvents.Store(new(st.DescribeCluster()))
		s := api.NewVerdictInput(st)
		own, err := rs.makeReport(ctx, st, s, nil)
		if err != nil {
			return nil
		}
		rs.reports.Publish(own, st.CountOpenBuckets() >= st.Share.TotalBuckets)
		routes.Update(&rs.events, st.Members[1:])
		rs.addReports(s, own)
		v := verdict.Decide(s)
		if now := v.Headline(); now != headline {
			headline = now
			task.Wake(rs.process.verdictChanges)
		}
		rs.logFaultEvents(recorder.Update(time.Now(), s, v))
		if err := witnesses.Record(st.Members, v.Missing); err != nil {
			rs.log.Warn("cannot write the list of witnesses, so syncd and checkd will miss them", "err", err)
		}
		if slices.ContainsFunc(s.Members, func(m verdict.Member) bool { return m.State == membership.Joining.String() }) {
			lastJoinSeenAt = time.Now()
		}
		interval := reportInterval
		if time.Since(lastJoinSeenAt) < reportInterval {
			interval = quickReportInterval
		}
		select {
		case <-ctx.Done():
			return nil
		case <-rs.reports.RenewalRequests():
		case <-time.After(task.UntilNextPeriod(interval)):
		}
	}
}

// logFaultEvents records the beginnings and ends of all directors' faults.
func (rs *runningShare) logFaultEvents(events []eventlog.Event) {
	for _, e := range events {
		// The detectors log the beginning of this director's faults, but not their end.
		if !e.IsTrouble && slices.Contains(e.Nodes, rs.live.Start.NodeName) {
			rs.log.Info("a fault is over", "fault", e.OldValue)
		}
		rs.events.Add(e)
	}
}

// makeReport polls the faults that st and s show, and returns this director's report. filter is nil
// unless the filter was read.
func (rs *runningShare) makeReport(ctx context.Context, st *api.Status, s *verdict.Share, filter *fault.FilterReading) (*verdict.Report, error) {
	// Among routes, only an election depends on punctual heartbeats.
	needsPunctuality := !s.IsRouted || rs.live.Start.ElectsOwner()
	readings := fault.Readings{
		ReloadError: st.ReloadError, FileError: st.FileError, DivisionBlockedReason: st.Share.DivisionBlockedReason, MetricsListenError: st.MetricsListenError,
		AddressConflicts: st.AddressConflicts, RejectedPeers: st.RejectedPeers, UnheardVoters: s.ListUnheardVoters(rs.listVoters()),
		LacksRealtimePriority: needsPunctuality && !st.Engine.HasRealtimePriority, Filter: filter,
	}
	faults, err := rs.engine.SetPolledFaults(ctx, readings.Faults())
	if err != nil {
		return nil, err
	}
	own := &verdict.Report{
		State: st.State, StateReason: st.StateReason, Missing: rs.share.findMissingNodes(s.Members[1:], st.RejectedPeers),
		Settings: reports.ListSharedSettings(rs.live.LoadConfig(), rs.share.id, rs.checkdMonitor.ConfigDigest()),
		Daemons:  rs.listExpectedDaemons(), DefaultRoutes: rs.share.hostNetwork.ListDefaultRoutes(),
	}
	own.KeptConns = st.Members[0].KeptConns
	rs.mode.AddToReport(own, st)
	own.AddFaults(faults)
	own.SuspectTrackers = rs.process.trackers.ListSuspects(rs.share.id)
	own.Normalize()
	rs.reports.KeepStartTimes(own)
	return own, nil
}

// decideVerdict returns the verdict on the share as of st. filter is nil for a share without one.
func (rs *runningShare) decideVerdict(ctx context.Context, st *api.Status, snap *engine.StateReport, filter *fault.FilterReading) (*verdict.Verdict, error) {
	s := api.NewVerdictInput(st)
	own, err := rs.makeReport(ctx, st, s, filter)
	if err != nil {
		return nil, err
	}
	rs.addReports(s, own)
	if s.IsRouted && len(st.Share.PreferredOwners) > 0 {
		routedmode.AddElectionToVerdictInput(s, snap.Members)
	}
	s.IsMoving = rs.reports.IsMoving(s, snap.Members)
	return verdict.Decide(s), nil
}

// addReports gives each member of s its report, and adds what else the status lacks.
func (rs *runningShare) addReports(s *verdict.Share, own *verdict.Report) {
	voters := rs.listVoters()
	s.NeedsOwnVote = len(voters) == 2 && slices.Contains(voters, rs.live.Start.NodeName)
	s.Members[0].LacksBindAddr = rs.share.hostNetwork.LacksBindAddr()
	for i := 1; i < len(s.Members); i++ {
		s.Members[i].LacksBindAddr = rs.prober.LacksBindAddr(s.Members[i].Name)
	}
	rs.reports.AddReports(s, own)
}
