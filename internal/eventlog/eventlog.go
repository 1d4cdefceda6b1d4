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
	Seq     uint64    `json:"seq"` // from 1 since the daemon's start
	Time    time.Time `json:"time"`
	Kind    string    `json:"kind"`
	Epoch   string    `json:"epoch,omitempty"` // that this node followed then
	Node    string    `json:"node,omitempty"`
	From    string    `json:"from,omitempty"`
	To      string    `json:"to,omitempty"`
	Was     string    `json:"was,omitempty"`
	Is      string    `json:"is,omitempty"`
	Why     string    `json:"why,omitempty"`
	Buckets string    `json:"buckets,omitempty"` // as in "0-84,86"
	Count   int       `json:"count,omitempty"`   // of Buckets
	Text    string    `json:"text"`              // the whole event as a sentence
	Trouble bool      `json:"trouble,omitempty"` // a failure, or its consequence
}

// The daemon's own kinds of events. Package membership defines more.
const (
	Start    = "start"
	Filter   = "filter"
	Syncd    = "syncd"
	Stranger = "stranger"
	Settings = "settings"
	LAN      = "lan"
	Kernel   = "kernel"
	Clients  = "clients"
	Notify   = "notify"
	Command  = "command"
	Redivide = "redivide"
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
	n    uint64        // added ever
	more chan struct{} // closed by the next event; nil without a reader
}

// Add numbers an event and appends it. A zero Time becomes the present.
func (r *Log) Add(e Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e.Seq = r.n + 1
	if e.Time.IsZero() {
		e.Time = time.Now().Round(0)
	}
	r.ring[r.n%Capacity] = e
	r.n++
	if r.more != nil {
		close(r.more)
		r.more = nil
	}
}

// Note adds an event of the daemon's own.
func (r *Log) Note(kind, format string, args ...any) {
	r.Add(Event{Kind: kind, Text: fmt.Sprintf(format, args...)})
}

// After returns the latest events after number seq, at most limit of them. The next
// event closes the channel.
func (r *Log) After(seq uint64, limit int) ([]Event, <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.more == nil {
		r.more = make(chan struct{})
	}
	first := max(seq, r.n-min(r.n, uint64(min(limit, Capacity))))
	var out []Event
	for i := first; i < r.n; i++ {
		out = append(out, r.ring[i%Capacity])
	}
	return out, r.more
}

// Serve answers GET /events: one JSON object a line, those after ?after=; with
// ?follow=1 also those to come, until the client goes.
func (r *Log) Serve(w http.ResponseWriter, req *http.Request) {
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
		some, more := r.After(seq, Capacity)
		for i := range some {
			if enc.Encode(&some[i]) != nil {
				return
			}
			seq = some[i].Seq
		}
		if req.FormValue("follow") == "" || flush.Flush() != nil || !wait(req.Context(), more) {
			return
		}
	}
}

func wait(ctx context.Context, c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	case <-ctx.Done():
		return false
	}
}
