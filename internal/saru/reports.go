package saru

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"saru/internal/base/task"
	"saru/internal/daemon/eventlog"
	"saru/internal/saru/api"
	"saru/internal/saru/api/remote"
	"saru/internal/saru/fault"
	"saru/internal/saru/verdict"
	"saru/internal/saru/verdict/faultlog"
	"saru/membership"
)

const (
	// reportInterval is how often a director renews its own report, and looks for new ones of
	// the others.
	reportInterval = time.Second
	// quickReportInterval replaces it while a director joins, and for reportInterval afterwards. The
	// verdict would otherwise turn healthy up to two seconds late.
	quickReportInterval = 250 * time.Millisecond
	// reportFetchTimeout bounds the wait for another director's report.
	reportFetchTimeout = 2 * time.Second
	// urgentFetchTimeout replaces it when a failover waits for the report.
	urgentFetchTimeout = 500 * time.Millisecond
	// maxMoveGap is how long buckets may lack a director before a planned move no longer
	// explains that.
	maxMoveGap = 3 * time.Second
	// firstHeartbeatsTime is how long a director that starts may take to hear all others.
	firstHeartbeatsTime = 2 * time.Second
)

// A reportExchange holds the reports from which a share's verdict is decided.
type reportExchange struct {
	mu sync.Mutex
	// startedAt is when the share's parts began to run. Opening them may have taken long.
	startedAt time.Time
	// own is the report that the other directors get, and encodedOwn is its encoding.
	own        verdict.Report
	encodedOwn []byte
	inbox      verdict.Inbox
	recent     verdict.RecentChanges
	// fetching has the directors whose reports are being fetched.
	fetching map[string]bool
	// renewalRequests gets a value when the own report is known to be out of date.
	renewalRequests chan struct{}
	// allBucketsOpenAt is when every bucket was last seen to have a director.
	allBucketsOpenAt time.Time
}

// exchangeReports publishes this director's report, and fetches those of the others whenever
// they change, until ctx ends.
func (rs *runningShare) exchangeReports(ctx context.Context) error {
	var fetches sync.WaitGroup
	defer fetches.Wait()
	rs.reports.mu.Lock()
	rs.reports.startedAt = time.Now()
	rs.reports.mu.Unlock()
	var recorder faultlog.Recorder
	var routes peerRouteLog
	witnesses := rs.newWitnessRecorder()
	headline := ""
	var lastJoinSeenAt time.Time
	defer task.Wake(rs.process.verdictChanges)
	for {
		for _, name := range rs.reserveOutdatedReports() {
			fetches.Go(func() { rs.fetchReport(ctx, name) })
		}
		st, _, err := rs.protocolStatus(ctx)
		if err != nil {
			return nil // The engine fails to answer only when ctx has ended.
		}
		s := newVerdictInput(st)
		own, err := rs.makeReport(ctx, st, s, nil)
		if err != nil {
			return nil
		}
		rs.publishReport(st, own)
		routes.update(&rs.events, st.Members[1:])
		rs.addReports(s, own)
		v := verdict.Decide(s)
		if now := v.Headline(); now != headline {
			headline = now
			task.Wake(rs.process.verdictChanges)
		}
		rs.logFaultEvents(recorder.Update(time.Now(), s, v))
		if err := witnesses.record(st.Members, v.Missing); err != nil {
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
		case <-rs.reports.renewalRequests:
		case <-time.After(task.UntilNextPeriod(interval)):
		}
	}
}

// logFaultEvents records the beginnings and ends of all directors' faults.
func (rs *runningShare) logFaultEvents(events []eventlog.Event) {
	for _, e := range events {
		// The detectors log the beginning of this director's faults, but not their end.
		if !e.IsTrouble && slices.Contains(e.Nodes, rs.startSettings.NodeName) {
			rs.log.Info("a fault is over", "fault", e.OldValue)
		}
		rs.events.Add(e)
	}
}

// publishReport stores this director's report for the others, and gossips its digest.
func (rs *runningShare) publishReport(st *api.Status, own *verdict.Report) {
	encoded, digest := own.Encode()
	x := &rs.reports
	x.mu.Lock()
	x.own, x.encodedOwn = *own, encoded
	if st.CountOpenBuckets() >= st.Share.TotalBuckets {
		x.allBucketsOpenAt = time.Now()
	}
	x.mu.Unlock()
	rs.gossip.SetReportDigest(digest)
}

// makeReport polls the faults that st and s show, and returns this director's report. filter is nil
// unless the filter was read.
func (rs *runningShare) makeReport(ctx context.Context, st *api.Status, s *verdict.Share, filter *fault.FilterReading) (*verdict.Report, error) {
	// Among routes, only an election depends on punctual heartbeats.
	needsPunctuality := !s.IsRouted || rs.startSettings.ElectsOwner()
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
		Settings: rs.listSharedSettings(), Daemons: rs.listExpectedDaemons(), DefaultRoutes: rs.share.hostNetwork.listDefaultRoutes(),
		Route: rs.mode.reportRoute(st), UsedServices: rs.handshakes.Load().Used,
	}
	own.AddFaults(faults)
	own.SuspectTrackers = rs.process.trackers.ListSuspects(rs.share.id)
	own.Normalize()
	rs.reports.mu.Lock()
	defer rs.reports.mu.Unlock()
	own.KeepStartTimes(&rs.reports.own, time.Now())
	return own, nil
}

// reserveOutdatedReports returns the directors whose reports have changed, and marks them as
// being fetched.
func (rs *runningShare) reserveOutdatedReports() []string {
	digests := map[string]string{}
	for name, peer := range rs.gossip.Members() {
		digests[name] = peer.ReportDigest
	}
	x := &rs.reports
	x.mu.Lock()
	defer x.mu.Unlock()
	names := slices.DeleteFunc(x.inbox.NoteDigests(time.Now(), digests), func(name string) bool { return x.fetching[name] })
	for _, name := range names {
		x.fetching[name] = true
	}
	return names
}

// fetchReport fetches a director's report. If that keeps failing, the verdict says so.
func (rs *runningShare) fetchReport(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(ctx, reportFetchTimeout)
	defer cancel()
	encoded, err := rs.askDirector(ctx, &remote.Request{From: rs.startSettings.NodeName, To: name, Method: http.MethodGet, Resource: "/report"})
	x := &rs.reports
	x.mu.Lock()
	defer x.mu.Unlock()
	delete(x.fetching, name)
	if err == nil {
		err = x.inbox.Add(time.Now(), name, encoded)
	}
	if err != nil {
		rs.log.Debug("cannot fetch a report", "director", name, "err", err)
	}
}

// fetchReportsOf fetches the reports of those peers that are heard, and waits briefly for them.
func (rs *runningShare) fetchReportsOf(ctx context.Context, peers []membership.MemberInfo) {
	ctx, cancel := context.WithTimeout(ctx, urgentFetchTimeout)
	defer cancel()
	var fetches sync.WaitGroup
	for _, m := range peers {
		if m.Heard {
			fetches.Go(func() { rs.fetchReport(ctx, m.Name) })
		}
	}
	fetches.Wait()
}

// reportOf returns another director's report, or nil if none is known.
func (e *reportExchange) reportOf(name string) *verdict.Report {
	e.mu.Lock()
	defer e.mu.Unlock()
	r, _ := e.inbox.Report(time.Now(), name)
	return r
}

// encodedOwnReport returns the answer to another director's GET /report.
func (e *reportExchange) encodedOwnReport() []byte {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.encodedOwn
}
