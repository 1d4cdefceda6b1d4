package api

import (
	"context"
	"io"
	"slices"

	"saru/internal/daemon/eventlog"
	"saru/internal/saru/verdict/changes"
)

// maxEventsInHistory bounds an EventHistory. It is a full log of each of 16 directors.
const maxEventsInHistory = 16 * eventlog.MaxEvents

// An EventHistory keeps the latest events of a feed, also those of a director that has died
// since. It is not safe for concurrent use.
type EventHistory struct {
	Feed EventFeed
	// Events is in the order of arrival, which keeps each log's order even if a clock is set back.
	Events []Event
}

// Update adds the feed's new events. Its results are those of EventFeed.Next.
func (h *EventHistory) Update(ctx context.Context) (missing []error, err error) {
	fresh, missing, err := h.Feed.Next(ctx)
	h.Events = append(h.Events, fresh...)
	h.Events = slices.Delete(h.Events, 0, max(0, len(h.Events)-maxEventsInHistory))
	return missing, err
}

// Summarize returns one line for each change of the cluster, oldest first.
func (h *EventHistory) Summarize() []changes.Change {
	return changes.Summarize(h.Events, h.Feed.cluster)
}

// PrintChange writes a change as one line of 'saru events'. Like a log's, the line is not
// wrapped, so that grep finds all of it.
func PrintChange(w io.Writer, c changes.Change) error {
	var p page
	p.addLine(c.Time.Local().Format("2006-01-02 15:04:05.000") + " " + markTrouble(c) + c.Text)
	return p.writeTo(w)
}

func markTrouble(c changes.Change) string {
	if c.IsTrouble {
		return "! "
	}
	return "  "
}
