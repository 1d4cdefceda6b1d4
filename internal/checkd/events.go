package checkd

import (
	"context"
	"fmt"
	"log/slog"

	"saru/health"
	"saru/internal/base/printable"
	"saru/internal/checkd/cluster"
	"saru/internal/checkd/settings"
	"saru/internal/daemon/eventlog"
)

// These are the kinds of events, besides eventlog.KindSettings and eventlog.KindKernelState.
const (
	eventKindCheck    = "check"
	eventKindService  = "service"
	eventKindOperator = "operator"
)

// An eventLogger writes to the log and to the list that "checkd events" shows.
type eventLogger struct {
	log          *slog.Logger
	recentEvents eventlog.Log
}

func (e *eventLogger) add(level slog.Level, event eventlog.Event) {
	event.Text, event.IsTrouble = printable.Line(event.Text, '?'), level >= slog.LevelWarn
	e.recentEvents.Add(event)
	e.log.Log(context.Background(), level, event.Text)
}

func (e *eventLogger) info(kind, format string, args ...any) {
	e.add(slog.LevelInfo, eventlog.Event{Kind: kind, Text: fmt.Sprintf(format, args...)})
}

func (e *eventLogger) warn(kind, format string, args ...any) {
	e.add(slog.LevelWarn, eventlog.Event{Kind: kind, Text: fmt.Sprintf(format, args...)})
}

// logVerdict logs that a check has declared a server up or down. It leaves out a check's first
// verdict if that is up, because a start would otherwise push all other events out of the
// list.
func (e *eventLogger) logVerdict(v cluster.VerdictEvent) {
	if v.IsFirstVerdict && v.Status == health.Up {
		return
	}
	level, event := slog.LevelInfo, eventlog.Event{
		Time: v.At, Kind: eventKindCheck, NewValue: v.Status.String(), Reason: v.Cause,
		Text: fmt.Sprintf("%s is %v by check %s", settings.FormatServer(v.TargetCheck.Target), v.Status, v.TargetCheck.Check.Name),
	}
	if v.Status == health.Down {
		event.Text += ": " + v.Cause
	}
	if v.Status == health.Down && !v.MayFailNormally {
		level = slog.LevelWarn
	}
	e.add(level, event)
}

// logEntryChange logs how a service changed, whichever director caused it.
func (e *eventLogger) logEntryChange(old, next *health.Entry) {
	checked := true
	for _, row := range next.Rows {
		before, _ := old.Row(row.Addr)
		checked = checked && before.Reason != health.Unchecked
		switch {
		case before.Reason == row.Reason:
		case row.Reason == health.SecondPrimary:
			e.warn(eventKindService, "%s: %v is %s", next.ID.Label(), row.Addr, row.Reason)
		case next.HasOnePrimary && row.Reason == health.Healthy:
			e.info(eventKindService, "%s: %v is the primary", next.ID.Label(), row.Addr)
		case isReasonWorthLogging(before.Reason) || isReasonWorthLogging(row.Reason):
			e.info(eventKindService, "%s: %v has weight %d: %s", next.ID.Label(), row.Addr, row.Weight, row.Reason)
		}
	}
	switch {
	case old.Up() && !next.Up():
		e.warn(eventKindService, "%s is down: too few real servers are up", next.ID.Label())
	case !old.Up() && next.Up() && checked:
		e.info(eventKindService, "%s is up", next.ID.Label())
	}
}

// isReasonWorthLogging reports whether a reason for a server's weight says more than that its
// check went up or down, which is logged anyway.
func isReasonWorthLogging(r health.Reason) bool {
	return r == health.Missed || r == health.Drained || r == health.Withdrawn || r == health.Spared || r == health.FailedOpen || r == health.FallenBack
}
