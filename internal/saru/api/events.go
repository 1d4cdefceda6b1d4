package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"

	"saru/internal/daemon/eventlog"
	"saru/internal/saru/verdict/changes"
)

// An Event is an entry of an event log, with the director and the share that recorded it.
type Event = changes.Event

// An EventFeed reads the events of several directors, each event once. It is not safe for
// concurrent use.
type EventFeed struct {
	Client Client
	// OnlyDirector selects one other director by name. If it is empty, all directors are read.
	OnlyDirector string
	// OnlyLocal selects the local director instead.
	OnlyLocal bool

	// cluster is from the local director's latest status.
	cluster changes.Cluster
	// cursorByDirector holds a cursor for each director. It is nil until the local director has
	// answered.
	cursorByDirector map[string]*eventCursor
}

// An eventCursor is a position in the event logs of one director. Each share has its own log.
type eventCursor struct {
	// lastEventByShare holds the latest event that was read, by Event.ShareID.
	lastEventByShare map[int]eventlog.Event
	// shareIDs lists the director's shares. If it is nil, advance asks for them.
	shareIDs       []int
	lastReadFailed bool
}

// Next returns the events since the last call, sorted by their timestamps. missing has an
// error for each director that has stopped answering since the last call.
func (f *EventFeed) Next(ctx context.Context) (events []Event, missing []error, err error) {
	local, err := f.Client.Status(ctx, "")
	if err != nil {
		return nil, nil, err
	}
	names := append(peerNames(local), local.Node)
	if f.OnlyDirector != "" {
		names = []string{f.OnlyDirector}
	}
	if f.OnlyLocal {
		names = []string{local.Node}
	}
	f.cluster = local.DescribeCluster()
	if f.cursorByDirector == nil {
		f.cursorByDirector = map[string]*eventCursor{}
	}
	news, errs := make([][]Event, len(names)), make([]error, len(names))
	var asking sync.WaitGroup
	for i, name := range names {
		if f.cursorByDirector[name] == nil {
			f.cursorByDirector[name] = &eventCursor{lastEventByShare: map[int]eventlog.Event{}}
		}
		c := f.cursorByDirector[name]
		asking.Go(func() { news[i], errs[i] = c.readNewEvents(ctx, f.Client, local.Node, name) })
	}
	asking.Wait()
	for i, name := range names {
		c := f.cursorByDirector[name]
		if errs[i] != nil && !c.lastReadFailed {
			missing = append(missing, errs[i])
		}
		c.lastReadFailed = errs[i] != nil
		events = append(events, news[i]...)
	}
	slices.SortStableFunc(events, func(a, b Event) int { return a.Time.Compare(b.Time) })
	return events, missing, nil
}

// readNewEvents returns the new events of all shares of one director. It asks that director for its
// shares, since the local member may have fewer, as a witness does.
func (c *eventCursor) readNewEvents(ctx context.Context, client Client, local, director string) (all []Event, failed error) {
	via := director
	if director == local {
		via = ""
	}
	if c.shareIDs == nil {
		st, err := client.Status(ctx, via)
		if err != nil {
			return nil, err
		}
		for _, s := range st.Shares {
			c.shareIDs = append(c.shareIDs, s.Share.ID)
		}
	}
	for i, id := range c.shareIDs {
		share := id
		if i == 0 {
			share = 0
		}
		news, err := client.eventsSince(ctx, routeToDirector(via, fmt.Sprint("/events?share=", id)), c.lastEventByShare[share])
		if err != nil || len(news) > 0 && news[0].Seq == 1 {
			// The director may have restarted with other shares.
			c.shareIDs = nil
		}
		if err != nil && i == 0 {
			// The other shares are reached through the first.
			return nil, err
		}
		failed = errors.Join(failed, err)
		for _, e := range news {
			all, c.lastEventByShare[share] = append(all, Event{Director: director, ShareID: share, Event: e}), e
		}
	}
	return all, failed
}

// eventsSince returns a director's events after last. It requests last as well, to detect a
// restart: if that event is gone, the director numbers its events from 1 again, and all are
// fetched.
func (c Client) eventsSince(ctx context.Context, resource string, last eventlog.Event) ([]eventlog.Event, error) {
	if last.Seq > 0 {
		events, err := c.fetchEvents(ctx, resource, last.Seq-1)
		if err != nil {
			return nil, err
		}
		if len(events) > 0 && events[0].Time.Equal(last.Time) {
			return events[1:], nil
		}
	}
	return c.fetchEvents(ctx, resource, 0)
}

func (c Client) fetchEvents(ctx context.Context, resource string, after uint64) (all []eventlog.Event, err error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	body, err := c.LocalDaemon.Do(ctx, http.MethodGet, fmt.Sprint(resource, "&after=", after), nil)
	if err != nil {
		return nil, explainMissingRoute(err)
	}
	defer body.Close()
	for dec := json.NewDecoder(body); ; {
		var e eventlog.Event
		if err := dec.Decode(&e); errors.Is(err, io.EOF) {
			return all, nil
		} else if err != nil {
			return nil, fmt.Errorf("events: %w", err)
		}
		all = append(all, e)
	}
}
