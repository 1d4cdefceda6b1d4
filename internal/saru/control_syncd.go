package saru

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"saru/internal/interdaemon/ownership"
	"saru/internal/saru/mode"
	"saru/internal/saru/routedmode/advertise"
	"saru/internal/saru/settings"
	"saru/membership"
	"saru/partition"
)

// otherShareOwnershipTimeout bounds the wait for another share's report. syncd ignores a stale
// answer, so one share must not delay the others.
const otherShareOwnershipTimeout = ownership.MaxReportAge / 8

// serveOwnership answers GET /ownership, which the local syncd requests four times a second.
func (d *dispatcher) serveOwnership(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), queryTimeout)
	defer cancel()
	report, err := d.ownershipReport(ctx, r.URL.Query().Get("known"))
	writeResult(w, report, err)
}

// ownershipReport tells syncd which buckets this director serves, in the dispatcher's own share
// and in the other shares that answer in time. It leaves out the plans whose ids are in
// knownPlans, since syncd has them already.
func (d *dispatcher) ownershipReport(ctx context.Context, knownPlans string) (*ownership.Report, error) {
	report, err := d.ownShareState.ownershipReport(ctx)
	// A share without an address has no connections, but the other shares may.
	if err != nil && !d.ownShare.settings().OnlyElects() {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, otherShareOwnershipTimeout)
	defer cancel()
	others := make([]*ownership.Report, len(d.otherShares))
	var wg sync.WaitGroup
	for i, sh := range d.otherShares {
		wg.Go(func() { others[i] = sh.ownershipReportIfRunning(ctx) })
	}
	wg.Wait()
	if all := ownership.Combine(append([]*ownership.Report{report}, others...), knownPlans); all != nil {
		return all, nil
	}
	return nil, err
}

// ownershipReportIfRunning returns the buckets that this director serves in the share, or nil
// if the share does not run or does not answer. It bypasses the share's control socket, which
// would be too slow for syncd's four requests a second.
func (sh *share) ownershipReportIfRunning(ctx context.Context) *ownership.Report {
	if report := sh.routedReport(); report != nil {
		return report
	}
	sh.runningMu.RLock()
	defer sh.runningMu.RUnlock()
	if sh.running == nil || sh.runningCtx.Err() != nil {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(sh.runningCtx, cancel)()
	report, err := sh.running.ownershipReport(ctx)
	if err != nil {
		return nil
	}
	return report
}

// ownershipReport lists the buckets whose established flows this director serves now. It
// lists none if the lease has expired.
func (rs *runningShare) ownershipReport(ctx context.Context) (*ownership.Report, error) {
	s := rs.live.Load()
	if !s.HasAddresses() {
		return nil, mode.ErrNoShare
	}
	if report := rs.share.routedReport(); report != nil {
		return report, nil
	}
	var served, moving partition.Set
	err := rs.engine.WithCore(ctx, func(c *membership.Core, now time.Duration) {
		if snap := c.Snapshot(now); snap.LeaseLeft > 0 {
			served = snap.Rest
			moving = snap.Rest.Minus(snap.Open)
		}
	})
	if err != nil {
		return nil, fmt.Errorf("the engine does not answer: %w", err)
	}
	report := ownership.NewReport(s.Plan(), served)
	report.SetMovingBuckets(moving)
	report.PlanID, report.ProbeSources = rs.share.planID(s), rs.prober.ProbeSourceAddrs()
	return report, nil
}

// routedReport returns the report of a share in which any director may get any packet, whether
// it runs or not. It returns nil for any other share.
func (sh *share) routedReport() *ownership.Report {
	s := sh.settings()
	if !s.HasNoFilter() {
		return nil
	}
	var probeSources []netip.Addr
	if m := sh.routed.Load(); m != nil {
		probeSources = m.ListProbeSources()
	} else {
		probeSources = sh.prober.Load().ProbeSourceAddrs()
	}
	return ownership.NewRoutedReport(s.VIPs, probeSources)
}

// A cachedPlanID is the last result of share.planID, with the settings that it was computed
// from.
type cachedPlanID struct {
	settings *settings.Share
	id       string
}

// planID returns the id by which syncd knows the plan of s. It caches the last id, since
// computing one is slow with thousands of services.
func (sh *share) planID(s *settings.Share) string {
	cached := sh.lastPlanID.Load()
	if cached == nil || cached.settings != s {
		cached = &cachedPlanID{s, settings.ShapeText(s.Shape())}
		sh.lastPlanID.Store(cached)
	}
	return cached.id
}

// serveSyncdStop answers POST /syncd-stop when the routed shares can do without syncd, which goes
// on mirroring until then.
func (d *dispatcher) serveSyncdStop(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), advertise.MaxDrainTime)
	defer cancel()
	var shares sync.WaitGroup
	for _, sh := range append([]*share{d.ownShare}, d.otherShares...) {
		if m := sh.routed.Load(); m != nil {
			shares.Go(func() { m.AwaitFlowsGone(ctx) })
		}
	}
	shares.Wait()
	writeResult(w, struct{}{}, ctx.Err())
}
