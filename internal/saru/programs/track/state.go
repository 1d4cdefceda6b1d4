package track

import (
	"cmp"
	"fmt"
	"time"

	"saru/internal/primary"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/settings"
)

// A result is the outcome of one check.
type result struct {
	passed bool
	// number is what a file holds.
	number int
	// detail says what the check found, without a number that keeps changing.
	detail string
	// remedy is advice for a failure, if there is any better than the general one.
	remedy string
	// obstacle is set if the check could not see its subject, so that passed may be wrong.
	obstacle obstacle
	// isInconclusive is set if the check timed out or could not run.
	isInconclusive bool
	// isRefused is set if the command was not run, because another user can replace it.
	isRefused bool
	beganAt   time.Time
	// runBefore and runAfter are the database's runs around a check for the primary.
	runBefore, runAfter primary.Run
	// replicates is primary.Result.Replicates.
	replicates bool
}

// An obstacle keeps a check from seeing its subject.
type obstacle struct{ cause, remedy string }

// A phase is what a tracker's results add up to, after its rise and fall.
type phase uint8

const (
	phasePending phase = iota // No check has ended yet.
	phasePassing
	phaseFailing
)

// A state follows a tracker's results. The zero state is pending.
type state struct {
	phase phase
	since time.Time
	// number is that of the last result that agrees with phase.
	number int
	// contraryResults counts the last results in a row that disagree with phase.
	contraryResults int
	// passesToClear counts down from Rise after one more failure would have made the tracker fail.
	// Another director may have seen that failure.
	passesToClear int
	// last is the last result, lastPass the last one that passed, and lastFailure the last one that did not.
	last, lastPass, lastFailure result
	passedChecks, failedChecks  uint64
	// isLastCurrent means that last is a result of the present settings.
	isLastCurrent bool
}

// record applies a result, and reports whether the tracker has begun to pass or to fail.
func (s *state) record(now time.Time, t *settings.Tracker, r result) (changed bool) {
	s.last = r
	s.isLastCurrent = true
	// A deployment may reach all running directors, each at another moment, so an earlier result stands.
	// Only a pass shows a primary, though.
	if r.isRefused && !t.IsPrimary && s.phase != phasePending {
		s.contraryResults = 0
		return false
	}
	next := phasePassing
	needed := t.Rise
	if r.passed {
		s.passedChecks++
		s.lastPass = r
		s.passesToClear = max(0, s.passesToClear-1)
	} else {
		s.failedChecks++
		s.lastFailure = r
		next = phaseFailing
		needed = t.Fall
	}
	if next == s.phase {
		s.contraryResults = 0
		s.number = r.number
		return false
	}
	s.contraryResults++
	if !r.passed && s.contraryResults == t.Fall-1 {
		s.passesToClear = t.Rise
	}
	if s.phase != phasePending && s.contraryResults < needed {
		return false
	}
	s.phase = next
	s.since = now
	s.number = r.number
	s.contraryResults = 0
	return true
}

// showsStandby reports whether a tracker with primary = true fails as it should on a standby.
func (s *state) showsStandby(t *settings.Tracker) bool {
	return t.IsPrimary && s.phase == phaseFailing && !s.lastFailure.isInconclusive
}

// faults returns the tracker's faults in this state.
func (s *state) faults(t *settings.Tracker) (all []fault.Fault) {
	f := fault.Fault{Source: fault.SourceTracker, Subject: t.Name}
	switch s.phase {
	case phasePending:
		f.Message = "waiting for the first result of tracker " + t.Name
		f.JoinRule = fault.JoinNever
		f.IsHiddenFromStatus = true
		all = append(all, f)
	case phaseFailing:
		if s.showsStandby(t) {
			break
		}
		f.Harm = fault.HarmLasting
		switch _, withdraws := s.weigh(t); {
		case t.IsPrimary:
			// The engine withdraws the director by rule M10.
			f.Harm = fault.HarmUnproven
			f.Impact = "the virtual IP would not follow the primary there"
		case t.Effect == settings.TrackClose && s.lastFailure.isRefused:
			// All directors may refuse the same program, so this one only ranks below those that pass.
		case t.Effect == settings.TrackClose, withdraws:
			f.Harm = fault.HarmTotal
			f.Impact = "a director takes no clients"
		case t.Effect == settings.TrackWarn:
			f.Harm = fault.HarmUnproven
			f.Impact = "a director may fail the clients that it gets"
		}
		f.Message = fmt.Sprintf("tracker %s fails: %s", t.Name, s.lastFailure.detail)
		f.Remedy = cmp.Or(s.lastFailure.remedy, "repair what it tracks; the director returns by itself")
		all = append(all, f)
	}
	if o := s.last.obstacle; o.cause != "" {
		all = append(all, fault.Fault{
			Source: fault.SourceTrackerSetup, Subject: t.Name, Impact: "a failure may go unnoticed",
			Message: fmt.Sprintf("tracker %s %s", t.Name, o.cause), Remedy: o.remedy,
		})
	}
	return all
}

func (s *state) status(t *settings.Tracker) api.TrackerStatus {
	st := api.TrackerStatus{
		Name: t.Name, Kind: string(t.Kind), Effect: t.Effect, Weight: t.Weight, ShareIDs: t.ShareIDs, IsPrimary: t.IsPrimary, State: api.TrackerPending,
		Since: s.since, Detail: s.last.detail, PassedChecks: s.passedChecks, FailedChecks: s.failedChecks,
	}
	switch s.phase {
	case phaseFailing:
		st.State = api.TrackerFailing
	case phasePassing:
		st.State = api.TrackerPassing
	}
	switch {
	case !s.isLastCurrent:
		st.LastResult = api.TrackerPending
	case s.last.isRefused && s.phase == phasePassing:
		st.State = api.TrackerRefused
		st.LastResult = api.TrackerRefused
	case s.last.passed:
		st.LastResult = api.TrackerPassing
	default:
		st.LastResult = api.TrackerFailing
	}
	return st
}
