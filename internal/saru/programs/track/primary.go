package track

import (
	"context"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/primary"
	"saru/internal/saru/fault"
)

// A primaryFinding is what a share's tracker with primary = true has found.
type primaryFinding struct {
	// result has no outcome if there is no such tracker.
	result             primary.Result
	passedCheckBeganAt time.Time
	// isPending means that the tracker has no result yet. Without such a tracker, it means that another
	// has none, which may have replaced it.
	isPending bool
}

func (s *Set) findPrimary(share int) (found primaryFinding) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.trackers {
		isPending := t.state.phase == phasePending
		switch {
		case !t.config.Concerns(share):
		case t.config.IsPrimary:
			return primaryFinding{t.state.primaryResult(), t.state.lastPass.beganAt, isPending}
		case isPending:
			found.isPending = true
		}
	}
	return found
}

// primaryResult returns the state as package primary sees it. The database may have stopped or started during a check.
func (s *state) primaryResult() primary.Result {
	pass, failure := s.lastPass, s.lastFailure
	switch {
	case s.phase == phasePassing && pass.runAfter.Listens:
		return primary.Result{Outcome: primary.Passes, Run: pass.runAfter}
	case s.phase == phasePassing:
		return primary.Result{Outcome: primary.Passes, Run: pass.runBefore}
	case s.phase == phasePending, failure.isInconclusive, failure.runBefore != failure.runAfter:
		return primary.Result{Outcome: primary.Inconclusive}
	}
	return primary.Result{Outcome: primary.Fails, Run: failure.runAfter, Replicates: failure.replicates}
}

// passPrimaryResult gives the engine the tracker's result.
func (f *Follower) passPrimaryResult(ctx context.Context) {
	found := f.Trackers.findPrimary(f.Share.ID)
	f.hasHadResults = f.hasHadResults || !found.isPending
	// A starting director waits for its trackers. After a reload that adds the key, a director without
	// the share must count as a standby until its first result, or a replica could take the share.
	isAddedOnStandby := f.hasHadResults && f.primaryState == primary.Untracked && !f.Engine.AnswersForVIPs()
	if found.isPending && !isAddedOnStandby {
		return
	}
	if found.result.Outcome == primary.NoOutcome {
		if f.primaryState != primary.Untracked {
			f.primaryState = primary.Untracked
			f.Engine.ForgetPrimary(ctx)
			f.reportOutdatedStandby(ctx, false)
		}
		return
	}
	state, record, err := f.Engine.SetPrimaryResult(ctx, found.result, found.passedCheckBeganAt)
	if err != nil {
		return // The share is stopping.
	}
	f.reportOutdatedStandby(ctx, found.result.Outcome == primary.Fails && record.Role == primary.Outdated)
	if state != f.primaryState {
		f.logPrimaryChange(f.primaryState, state)
		f.primaryState = state
	}
}

// reportOutdatedStandby keeps a pair from being healthy while a promotion of this standby would not count.
func (f *Follower) reportOutdatedStandby(ctx context.Context, isOutdated bool) {
	problem := fault.Fault{Source: fault.SourcePrimaryTerm, Subject: "standby"}
	if isOutdated {
		problem.Harm = fault.HarmUnproven
		problem.Impact = "the virtual IP would not follow a promotion there"
		problem.Message = "its database may be out of date, and has not been seen to replicate from the primary"
		problem.Remedy = "rebuild it as a replica; if it is one, name its own port in share.services"
	}
	f.Engine.SetFault(ctx, problem)
}

func (f *Follower) logPrimaryChange(previous, state primary.State) {
	e := eventlog.Event{Kind: eventlog.KindPrimary, OldValue: previous.String(), NewValue: state.String()}
	switch {
	case state == primary.Second:
		e.Text = "is a second primary, whose data may be out of date, and gets no clients"
		e.IsTrouble = true
		f.Trackers.log.Warn("this director "+e.Text, "share", f.Share.ID)
	case state == primary.Waiting:
		e.Text = "is a primary, and waits to hear whether another director has been promoted meanwhile"
		f.Trackers.log.Info("this director "+e.Text, "share", f.Share.ID)
	case previous == primary.Untracked:
		// A start or a reload changes no database.
		return
	case state == primary.Primary:
		e.Text = "is the primary"
	default:
		e.Text = "no longer passes the check for the primary"
	}
	e.Text = f.Share.NodeName + " " + e.Text
	f.Events.Add(e)
}
