package eventlog

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync"
	"time"
)

// Capacity is the number of events that a Log keeps.
const Capacity = 1000

// An Event is something that happened, as 'saru events --json' prints it.
type Event struct {
	// Seq numbers the events from 1, since the daemon's start.
	Seq  uint64    `json:"seq"`
	Time time.Time `json:"time"`
	Kind string    `json:"kind"`
	// Epoch is the epoch of the assignment that this node followed at the time.
	Epoch string `json:"epoch,omitempty"`
	Node  string `json:"node,omitempty"`
	From  string `json:"from,omitempty"`
	To    string `json:"to,omitempty"`
	// Was and Is are the old and the new value of what changed, such as a node's state.
	Was string `json:"was,omitempty"`
	Is  string `json:"is,omitempty"`
	Why string `json:"why,omitempty"`
	// Buckets is a list of ranges, such as "0-84,86".
	Buckets string `json:"buckets,omitempty"`
	// Count is the number of Buckets.
	Count int `json:"count,omitempty"`
	// Text is the whole event as a sentence.
	Text string `json:"text"`
	// Trouble is set for a failure or its consequence.
	Trouble bool `json:"trouble,omitempty"`
}

// These are the kinds of events that the daemons add themselves. The protocol's events have
// the names of membership.EventKind.
const (
	Start       = "start"
	Filter      = "filter"
	Syncd       = "syncd"
	ForeignHost = "stranger"
	Settings    = "settings"
	LAN         = "lan"
	Kernel      = "kernel"
	Clients     = "clients"
	Notify      = "notify"
	Command     = "command"
	Redivide    = "redivide"
)

// Print writes the event as one line.
func (e *Event) Print(w io.Writer) error {
	_, err := fmt.Fprintf(w, "%s  %-8s  %s\n", e.Time.Local().Format("2006-01-02 15:04:05.000"), e.Kind, e.Text)
	return err
}

// A Log keeps the latest events. Its zero value is ready, and safe for concurrent use.
type Log struct {
	mu   sync.Mutex
	ring [Capacity]Event
	// total counts all events that were ever added.
	total uint64
	// added is closed by the next event. It is nil while no reader waits.
	added chan struct{}
}

// Add numbers an event and appends it. A zero Time is replaced by the current time.
func (l *Log) Add(e Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	e.Seq = l.total + 1
	if e.Time.IsZero() {
		e.Time = time.Now().Round(0)
	}
	l.ring[l.total%Capacity] = e
	l.total++
	if l.added != nil {
		close(l.added)
		l.added = nil
	}
}

// Note adds an event that has only a kind and a formatted text.
func (l *Log) Note(kind, format string, args ...any) {
	l.Add(Event{Kind: kind, Text: fmt.Sprintf(format, args...)})
}

// After returns the latest events after number seq, at most limit of them. It also returns a
// channel that the next event closes.
func (l *Log) After(seq uint64, limit int) ([]Event, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.added == nil {
		l.added = make(chan struct{})
	}
	first := max(seq, l.total-min(l.total, uint64(min(limit, Capacity))))
	var out []Event
	for i := first; i < l.total; i++ {
		out = append(out, l.ring[i%Capacity])
	}
	return out, l.added
}

// Serve answers GET /events with one JSON object a line. The parameter "after" skips the
// events up to that number. With "follow=1" the answer goes on with new events until the
// client disconnects.
func (l *Log) Serve(w http.ResponseWriter, req *http.Request) {
	var seq uint64
	if text := req.FormValue("after"); text != "" {
		var err error
		if seq, err = strconv.ParseUint(text, 10, 64); err != nil {
			http.Error(w, fmt.Sprintf("after = %q: use the number of an event", text), http.StatusBadRequest)
			return
		}
	}
	w.Header().Set("Content-Type", "application/jsonl")
	enc, flush := json.NewEncoder(w), http.NewResponseController(w)
	for {
		some, more := l.After(seq, Capacity)
		for i := range some {
			if enc.Encode(&some[i]) != nil {
				return
			}
			seq = some[i].Seq
		}
		if req.FormValue("follow") == "" || flush.Flush() != nil || !waitForClose(req.Context(), more) {
			return
		}
	}
}

// waitForClose waits until c is closed, and returns false if ctx ends first.
func waitForClose(ctx context.Context, c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	case <-ctx.Done():
		return false
	}
}
