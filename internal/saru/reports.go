package saru

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/api"
	"saru/internal/saru/faultlog"
	"saru/internal/saru/remote"
	"saru/internal/saru/verdict"
)

const (
	// reportInterval is how often a director renews its own report, and looks for new ones of
	// the others.
	reportInterval = time.Second
	// reportFetchTimeout bounds the wait for another director's report.
	reportFetchTimeout = 2 * time.Second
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
	for {
		for _, name := range rs.reserveOutdatedReports() {
			fetches.Go(func() { rs.fetchReport(ctx, name) })
		}
		st, _, err := rs.protocolStatus(ctx)
		var own *verdict.Report
		if err == nil {
			own, err = rs.makeReport(ctx, st)
		}
		if err != nil {
			return nil // The engine fails to answer only when ctx has ended.
		}
		rs.publishReport(st, own)
		routes.update(&rs.events, st.Members[1:])
		v := rs.recordProblems(&recorder, st, own)
		if err := witnesses.record(st.Members, v.Missing); err != nil {
			rs.log.Warn("cannot write the list of witnesses, so syncd and checkd will miss them", "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-rs.reports.renewalRequests:
		case <-time.After(task.UntilNextPeriod(reportInterval)):
		}
	}
}

// recordProblems adds an event when a fault of any director has begun or ended. It returns the
// share's verdict.
func (rs *runningShare) recordProblems(recorder *faultlog.Recorder, st *api.Status, own *verdict.Report) *verdict.Verdict {
	s := rs.gatherVerdictInput(st, own)
	v := verdict.Decide(s)
	for _, e := range recorder.Update(time.Now(), s, v) {
		// The detectors log the beginning of this director's faults, but not their end.
		if !e.IsTrouble && slices.Contains(e.Nodes, st.Node) {
			rs.log.Info("a fault is over", "fault", e.OldValue)
		}
		rs.events.Add(e)
	}
	return v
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

// makeReport returns this director's report as of st.
func (rs *runningShare) makeReport(ctx context.Context, st *api.Status) (*verdict.Report, error) {
	faults, err := rs.engine.Faults(ctx)
	if err != nil {
		return nil, err
	}
	own := &verdict.Report{
		State: st.State, StateReason: st.StateReason, Problems: st.ListOwnProblems(), Missing: rs.share.findMissingNodes(st),
		Settings: rs.listSharedSettings(), Daemons: rs.listExpectedDaemons(), DefaultRoutes: rs.share.hostNetwork.listDefaultRoutes(),
	}
	own.Problems = append(own.Problems, verdict.FindMissingVoters(rs.listVoters(), st.VerdictInput().Members)...)
	if rs.routed != nil {
		own.Route = rs.routed.reportRoute(st.Share.Route.Route)
	}
	own.AddFaults(faults)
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

// decideVerdict returns the verdict on the share as of st. establishedBuckets counts the buckets
// in which some member serves established flows.
func (rs *runningShare) decideVerdict(ctx context.Context, st *api.Status, establishedBuckets int) (*verdict.Verdict, error) {
	own, err := rs.makeReport(ctx, st)
	if err != nil {
		return nil, err
	}
	own.Problems = append(own.Problems, st.ListFilterProblems()...)
	s, x := rs.gatherVerdictInput(st, own), &rs.reports
	x.mu.Lock()
	defer x.mu.Unlock()
	// In a planned move the old director keeps a bucket's established flows until the new one
	// has opened the bucket.
	s.IsMoving = establishedBuckets >= s.TotalBuckets && (s.HasJustStarted || time.Since(x.allBucketsOpenAt) < maxMoveGap)
	return verdict.Decide(s), nil
}

// gatherVerdictInput returns what st shows of the share, with all members' reports.
func (rs *runningShare) gatherVerdictInput(st *api.Status, own *verdict.Report) *verdict.Share {
	s := st.VerdictInput()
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
	return s
}
