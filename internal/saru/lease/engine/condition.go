package engine

import (
	"time"

	"saru/internal/daemon/eventlog"
)

// This file tells the event log what the state does not, so that package notify can derive the
// role FAULT.

var textByCondition = [...]string{
	eventlog.ConditionOrdinary:         "may serve as its state allows",
	eventlog.ConditionOnlyTrackersFail: "is degraded only by trackers",
	eventlog.ConditionMustStayClosed:   "must not serve",
}

// updateMustStayClosed saves each turn a search of the faults.
func (e *Engine) updateMustStayClosed() {
	fit := e.faults.Fitness()
	e.mustStayClosed = fit.MustCloseShare || fit.IsWithdrawn
}

func (e *Engine) condition() eventlog.Condition {
	switch {
	case e.mustStayClosed:
		return eventlog.ConditionMustStayClosed
	case e.core.IsDegradedOnlyByTrackers():
		return eventlog.ConditionOnlyTrackersFail
	}
	return eventlog.ConditionOrdinary
}

// logConditionIfChanged adds an event for a condition that no change of the state has brought.
func (e *Engine) logConditionIfChanged(c eventlog.Condition) {
	if c != e.loggedCondition {
		e.loggedCondition = c
		e.events.Add(eventlog.Event{Kind: eventlog.KindCondition, Condition: c, Text: e.coreConfig.Node + " " + textByCondition[c]})
	}
}

// RoleDelay returns for how much longer a stalled director's return may undo the role that the
// event log shows. It never blocks.
func (e *Engine) RoleDelay() time.Duration {
	return max(0, time.Duration(e.provisionalUntil.Load())-e.now())
}
