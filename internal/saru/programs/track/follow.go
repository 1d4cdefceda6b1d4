package track

import (
	"context"
	"slices"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/primary"
	"saru/internal/saru/lease/engine"
	"saru/internal/saru/settings"
	"saru/internal/saru/verdict/reports"
	"saru/membership"
)

// trackerPollInterval is how soon a tracker follows a change of the owner, or of the peers' suspects.
const trackerPollInterval = 250 * time.Millisecond

// A Follower connects the trackers to one running share.
type Follower struct {
	Trackers *Set
	Share    *settings.Share
	Engine   *engine.Engine
	Reports  *reports.Exchange
	Events   *eventlog.Log

	// primaryState is the state that the engine has last reported.
	primaryState primary.State
	// hasHadResults is set once the wait for the first results after the start has ended.
	hasHadResults bool
}

// HoldJoin gives a new engine the trackers' faults before it runs. It then cannot
// join before each tracker has a result.
func (f *Follower) HoldJoin(ctx context.Context) {
	if !f.Share.IsWitness {
		faults, _ := f.Trackers.Faults(f.Share.ID)
		f.Engine.SetTrackerFaults(ctx, faults)
		f.restoreRecord(ctx)
	}
}

// Run passes the faults of the share's trackers to the engine, until ctx ends. A
// witness serves no clients, so it runs no trackers.
func (f *Follower) Run(ctx context.Context) error {
	if f.Share.IsWitness {
		<-ctx.Done()
		return nil
	}
	// The engine moves all threads to the real-time class as it starts. A fork in that moment
	// could inherit the class.
	select {
	case <-f.Engine.Ready():
		f.Trackers.Start()
	case <-ctx.Done():
	}
	trackers := f.Trackers
	defer trackers.SetOwned(f.Share.ID, false)
	var reportedSuspects []string
	for {
		f.updateSuspectsOfPeers(ctx)
		trackers.SetOwned(f.Share.ID, f.Engine.AnswersForVIPs())
		faults, changed := trackers.Faults(f.Share.ID)
		// The faults come last, because they may end the wait of a starting director.
		f.passPrimaryResult(ctx)
		weights, weightsID := trackers.sumWeights(f.Share.ID)
		f.Engine.SetTrackerWeights(ctx, weights, weightsID)
		f.Engine.SetTrackerFaults(ctx, faults)
		if suspects := trackers.ListSuspects(f.Share.ID); !slices.Equal(suspects, reportedSuspects) {
			reportedSuspects = suspects
			f.Reports.RequestRenewal()
		}
		var poll <-chan time.Time
		if trackers.DependsOnOwner() || len(reportedSuspects) > 0 {
			poll = time.After(trackerPollInterval)
		}
		select {
		case <-changed:
		case <-poll:
		case <-ctx.Done():
			return nil
		}
	}
}

// updateSuspectsOfPeers gives the trackers the suspects of each other director that could take clients.
func (f *Follower) updateSuspectsOfPeers(ctx context.Context) {
	if f.Share.HasRoutes() {
		// The routers may know a better director at another site, so no failure is excused.
		return
	}
	snap, err := f.Engine.Snapshot(ctx)
	if err != nil {
		return // The share is stopping.
	}
	var lists [][]string
	for _, m := range snap.Members[1:] {
		if !m.Heard || m.Role != "director" || !canTakeClients(m) {
			continue
		}
		var suspects []string
		if r := f.Reports.ReportOf(m.Name); r != nil {
			suspects = r.SuspectTrackers
		}
		lists = append(lists, suspects)
	}
	// A director that is still joining may not have heard its peers yet.
	if len(lists) > 0 || canTakeClients(snap.Members[0]) {
		f.Trackers.SetSuspectsOfPeers(f.Share.ID, lists)
	}
}

func canTakeClients(m membership.MemberInfo) bool {
	return m.State == membership.Ready.String() || m.State == membership.Degraded.String()
}
