package checkd

import (
	"context"
	"fmt"
	"log/slog"

	"saru/health"
	"saru/internal/checkd/cluster"
	"saru/internal/eventlog"
	"saru/internal/printable"
)

// The kinds of events, besides journal.Settings and journal.Kernel.
const (
	kindCheck    = "check"
	kindService  = "service"
	kindOperator = "operator"
)

// events writes to the log and to the journal of "checkd events".
type events struct {
	log     *slog.Logger
	journal eventlog.Log
}

func (e *events) add(level slog.Level, event eventlog.Event) {
	event.Text, event.Trouble = printable.Line(event.Text, '?'), level >= slog.LevelWarn
	e.journal.Add(event)
	e.log.Log(context.Background(), level, event.Text)
}

func (e *events) info(kind, format string, args ...any) {
	e.add(slog.LevelInfo, eventlog.Event{Kind: kind, Text: fmt.Sprintf(format, args...)})
}

func (e *events) warn(kind, format string, args ...any) {
	e.add(slog.LevelWarn, eventlog.Event{Kind: kind, Text: fmt.Sprintf(format, args...)})
}

// verdict leaves out first passes: a start would push all else out of the journal.
func (e *events) verdict(v cluster.Event) {
	if v.First && v.Status == health.Up {
		return
	}
	level, event := slog.LevelInfo, eventlog.Event{
		Time: v.At, Kind: kindCheck, Is: v.Status.String(), Why: v.Cause,
		Text: fmt.Sprintf("%s is %v by check %s", host(v.TargetCheck.Target), v.Status, v.TargetCheck.Check.Name),
	}
	if v.Status == health.Down {
		level, event.Text = slog.LevelWarn, event.Text+": "+v.Cause
	}
	e.add(level, event)
}

// entry notes how a service changed, wherever the cause was.
func (e *events) entry(old, now *health.Entry) {
	checked := true
	for _, row := range now.Rows {
		before, _ := old.Row(row.Addr)
		checked = checked && before.Reason != health.Unchecked
		if before.Reason != row.Reason && (noteworthy(before.Reason) || noteworthy(row.Reason)) {
			e.info(kindService, "%s: %v has weight %d: %s", now.ID.Label(), row.Addr, row.Weight, row.Reason)
		}
	}
	switch {
	case old.Up() && !now.Up():
		e.warn(kindService, "%s is down: too few real servers are up", now.ID.Label())
	case !old.Up() && now.Up() && checked:
		e.info(kindService, "%s is up", now.ID.Label())
	}
}

// noteworthy reports whether a reason says more than the event of a verdict does.
func noteworthy(r health.Reason) bool {
	return r == health.Missed || r == health.Drained || r == health.Withdrawn || r == health.Spared || r == health.FailedOpen || r == health.FallenBack
}
