package reports

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"saru/internal/base/task"
	"saru/internal/daemon/gossip"
	"saru/internal/saru/verdict"
	"saru/membership"
)

const (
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

// An Exchange holds the reports from which a share's verdict is decided.
type Exchange struct {
	log    *slog.Logger
	gossip *gossip.Node
	get    GetFunc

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

// A GetFunc returns another director's answer to a query.
type GetFunc func(ctx context.Context, director, resource string) ([]byte, error)

// NewExchange returns an Exchange without any report.
func NewExchange(log *slog.Logger, g *gossip.Node, get GetFunc) *Exchange {
	return &Exchange{log: log, gossip: g, get: get, fetching: map[string]bool{}, renewalRequests: make(chan struct{}, 1)}
}

// NoteStart records that the share's parts begin to run.
func (x *Exchange) NoteStart() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.startedAt = time.Now()
}

// RequestRenewal says that this director's report is out of date. It never blocks.
func (x *Exchange) RequestRenewal() { task.Wake(x.renewalRequests) }

// RenewalRequests gets a value after RequestRenewal.
func (x *Exchange) RenewalRequests() <-chan struct{} { return x.renewalRequests }

// KeepStartTimes gives the faults of a new own report the times that they have in the published one.
func (x *Exchange) KeepStartTimes(own *verdict.Report) {
	x.mu.Lock()
	defer x.mu.Unlock()
	own.KeepStartTimes(&x.own, time.Now())
}

// Publish stores this director's report for the others, and gossips its digest.
func (x *Exchange) Publish(own *verdict.Report, areAllBucketsOpen bool) {
	encoded, digest := own.Encode()
	x.mu.Lock()
	x.own, x.encodedOwn = *own, encoded
	if areAllBucketsOpen {
		x.allBucketsOpenAt = time.Now()
	}
	x.mu.Unlock()
	x.gossip.SetReportDigest(digest)
}

// ReserveOutdated returns the directors whose reports have changed, and marks them as
// being fetched.
func (x *Exchange) ReserveOutdated() []string {
	digests := map[string]string{}
	for name, peer := range x.gossip.Members() {
		digests[name] = peer.ReportDigest
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	names := slices.DeleteFunc(x.inbox.NoteDigests(time.Now(), digests), func(name string) bool { return x.fetching[name] })
	for _, name := range names {
		x.fetching[name] = true
	}
	return names
}

// Fetch fetches a director's report. If that keeps failing, the verdict says so.
func (x *Exchange) Fetch(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(ctx, reportFetchTimeout)
	defer cancel()
	encoded, err := x.get(ctx, name, "/report")
	x.mu.Lock()
	defer x.mu.Unlock()
	delete(x.fetching, name)
	if err == nil {
		err = x.inbox.Add(time.Now(), name, encoded)
	}
	if err != nil {
		x.log.Debug("cannot fetch a report", "director", name, "err", err)
	}
}

// FetchUrgently fetches the reports of those peers that are heard, and waits briefly for them.
func (x *Exchange) FetchUrgently(ctx context.Context, peers []membership.MemberInfo) {
	ctx, cancel := context.WithTimeout(ctx, urgentFetchTimeout)
	defer cancel()
	var fetches sync.WaitGroup
	for _, m := range peers {
		if m.Heard {
			fetches.Go(func() { x.Fetch(ctx, m.Name) })
		}
	}
	fetches.Wait()
}

// ReportOf returns another director's report, or nil if none is known.
func (x *Exchange) ReportOf(name string) *verdict.Report {
	x.mu.Lock()
	defer x.mu.Unlock()
	r, _ := x.inbox.Report(time.Now(), name)
	return r
}

// EncodedOwnReport returns the answer to another director's GET /report.
func (x *Exchange) EncodedOwnReport() []byte {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.encodedOwn
}

// MayHaveSyncd is false for a director that is known to do without syncd, or whose release cannot tell.
func (x *Exchange) MayHaveSyncd(name string) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	r, isKnown := x.inbox.Report(time.Now(), name)
	return !isKnown || r != nil && slices.Contains(r.Daemons, "syncd")
}

// AddReports gives each member of s its report.
func (x *Exchange) AddReports(s *verdict.Share, own *verdict.Report) {
	now := time.Now()
	s.Members[0].Report = own
	x.mu.Lock()
	defer x.mu.Unlock()
	s.HasJustStarted = x.startedAt.IsZero() || now.Sub(x.startedAt) < firstHeartbeatsTime
	for i := 1; i < len(s.Members); i++ {
		m := &s.Members[i]
		var known bool
		m.Report, known = x.inbox.Report(now, m.Name)
		m.IsReportUnknown = !known
	}
	x.recent.Mark(now, s)
}

// IsMoving reports whether a planned move explains the buckets of s that lack a director. In such a move
// the old director keeps a bucket's established flows until the new one has opened the bucket.
func (x *Exchange) IsMoving(s *verdict.Share, members []membership.MemberInfo) bool {
	establishedBuckets := 0
	for _, m := range members {
		establishedBuckets += m.Rest
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	isGapNew := s.HasJustStarted || time.Since(x.allBucketsOpenAt) < maxMoveGap
	return isGapNew && establishedBuckets >= s.TotalBuckets
}
