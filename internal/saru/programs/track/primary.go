package track

import (
	"context"
	"fmt"
	"os"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/primary"
)

// PrimaryResult returns what a share's tracker with primary = true has found, and when its last check
// began that passed. isPending means that it has no result yet. Without such a tracker, isPending means
// that another has none, which may have replaced it.
func (s *Set) PrimaryResult(share int) (result primary.State, passedCheckBeganAt time.Time, isPending bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.trackers {
		switch {
		case !t.config.Concerns(share):
		case !t.config.IsPrimary:
			isPending = isPending || t.state.phase == phasePending
		case t.state.phase == phasePassing:
			return primary.Primary, t.state.passedCheckBeganAt, false
		default:
			return primary.Standby, time.Now(), t.state.phase == phasePending
		}
	}
	return primary.Untracked, time.Now(), isPending
}

// secondPrimaryPath names the empty file that marks this director as a second primary. Without it, a
// restart of saru while the true primary is away would give the clients to outdated data.
func (f *Follower) secondPrimaryPath() string {
	return fmt.Sprintf("%s.second-primary-%d", f.Share.ControlSocket, f.Share.ID)
}

func (f *Follower) restoreSecondPrimary(ctx context.Context) {
	if _, err := os.Lstat(f.secondPrimaryPath()); err == nil {
		f.primaryState = primary.Second
		f.Engine.StartAsSecondPrimary(ctx)
	}
}

// passPrimaryResult gives the engine the tracker's result, and stores whether that makes this
// director a second primary.
func (f *Follower) passPrimaryResult(ctx context.Context) {
	result, passedCheckBeganAt, isPending := f.Trackers.PrimaryResult(f.Share.ID)
	f.hasHadResults = f.hasHadResults || !isPending
	// A starting director waits for its trackers. After a reload that adds the key, a director without
	// the share must count as a standby until its first result, or a replica could take the share.
	isAddedOnStandby := f.hasHadResults && f.primaryState == primary.Untracked && !f.Engine.AnswersForVIPs()
	if isPending && !isAddedOnStandby {
		return
	}
	if result == primary.Untracked && f.primaryState == primary.Untracked {
		return
	}
	state, err := f.Engine.SetPrimaryResult(ctx, result, passedCheckBeganAt)
	if err != nil || state == f.primaryState {
		return // An error means that the share is stopping.
	}
	previous := f.primaryState
	f.primaryState = state
	switch {
	case state == primary.Second:
		err = os.WriteFile(f.secondPrimaryPath(), nil, 0o600)
	case previous == primary.Second:
		err = os.Remove(f.secondPrimaryPath())
	}
	if err != nil {
		f.Trackers.log.Warn("cannot store whether this director is a second primary, which a restart of saru needs to know", "err", err)
	}
	f.logPrimaryChange(previous, state)
}

func (f *Follower) logPrimaryChange(previous, state primary.State) {
	e := eventlog.Event{Kind: eventlog.KindPrimary, OldValue: previous.String(), NewValue: state.String()}
	switch {
	case state == primary.Second:
		e.Text = "is a second primary, and gets no clients until its tracker has failed once, or by 'saru move'"
		e.IsTrouble = true
		f.Trackers.log.Warn("this director "+e.Text, "share", f.Share.ID)
	case previous == primary.Untracked, state == primary.Untracked:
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
