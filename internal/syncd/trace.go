package syncd

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"saru/conntable"
	"saru/internal/config"
)

// A Path is the direction in which an update passes.
type Path string

// Paths.
const (
	PathCaptured    Path = "captured"     // from the kernel
	PathSent        Path = "sent"         // to the peers
	PathReceived    Path = "received"     // from a peer
	PathInjected    Path = "injected"     // to the kernel
	PathLegacyHeard Path = "legacy_heard" // from a legacy director
	PathLegacyTold  Path = "legacy_told"  // to legacy directors
)

var paths = []Path{PathCaptured, PathSent, PathReceived, PathInjected, PathLegacyHeard, PathLegacyTold}

const (
	// maxTracers bounds the concurrent trace clients.
	maxTracers = 8
	// traceBuffer is each client's queue length. Further events are dropped and
	// counted.
	traceBuffer = 4096
)

// namesFor is how long node names are cached.
const namesFor = time.Second

// A TraceEvent is one update, or the number of updates dropped since the previous
// event because the client is too slow.
type TraceEvent struct {
	At      time.Time `json:"at"`
	Path    Path      `json:"path,omitempty"`
	What    string    `json:"what,omitempty"` // new, change, refresh, close; or why it changed nothing: same, stale, late, full, absurd
	Node    string    `json:"node,omitempty"` // the node that made its version
	Dropped uint64    `json:"dropped,omitempty"`
	*Conn
}

// A tracer copies updates to trace clients. Without clients it costs one atomic
// read.
type tracer struct {
	lookers atomic.Int32
	mu      sync.Mutex
	all     []*looker
}

type looker struct {
	pick    func(*conntable.Record) bool
	paths   []Path // all if empty
	events  chan traced
	dropped atomic.Uint64
}

type traced struct {
	at   time.Time
	path Path
	what string
	r    conntable.Record
}

// on reports whether there is a client.
func (t *tracer) on() bool { return t.lookers.Load() > 0 }

// passed sends r to the clients whose filters match.
func (t *tracer) passed(path Path, what string, r *conntable.Record) {
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range t.all {
		if len(l.paths) > 0 && !slices.Contains(l.paths, path) || !l.pick(r) {
			continue
		}
		select {
		case l.events <- traced{now, path, what, *r}:
		default:
			l.dropped.Add(1)
		}
	}
}

// merged traces a record with the outcome of its merge.
func (t *tracer) merged(path Path, r *conntable.Record, res *conntable.Result) {
	what := res.Outcome.String()
	switch {
	case res.Outcome == conntable.Extended:
		what = "refresh"
	case res.Outcome != conntable.Added && res.Outcome != conntable.Updated:
	case r.Deleted:
		what = "close"
	case res.Outcome == conntable.Added || res.Prev.Deleted:
		what = "new"
	case res.Prev.State != r.State || !res.Prev.SameTo:
		what = "change"
	default:
		what = "refresh"
	}
	t.passed(path, what, r)
}

// told traces an outgoing record, whose previous state is not needed.
func (t *tracer) told(path Path, r *conntable.Record) {
	if r.Deleted {
		t.passed(path, "close", r)
	} else {
		t.passed(path, "state", r)
	}
}

func (e *Engine) traceInjected(r *conntable.Record) {
	if e.trace.on() {
		e.trace.told(PathInjected, r)
	}
}

func (t *tracer) add(l *looker) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.all) >= maxTracers {
		return false
	}
	t.all = append(t.all, l)
	t.lookers.Add(1)
	return true
}

func (t *tracer) remove(l *looker) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.all = slices.DeleteFunc(t.all, func(x *looker) bool { return x == l })
	t.lookers.Add(-1)
}

// ParsePaths checks the list of paths of GET /trace.
func ParsePaths(v url.Values) (out []Path, err error) {
	for _, s := range strings.FieldsFunc(v.Get("path"), func(c rune) bool { return c == ',' }) {
		if !slices.Contains(paths, Path(s)) {
			return nil, config.Bad("--path %q: use some of %v, with commas between", s, paths)
		}
		out = append(out, Path(s))
	}
	return out, nil
}

// Serve answers GET /trace on the node self. It writes one event per line until the
// client disconnects. names returns the names of the known nodes.
func (t *tracer) Serve(w http.ResponseWriter, r *http.Request, self conntable.NodeID, names func() map[conntable.NodeID]string) {
	pick, err := ParseFilter(r.URL.Query())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	only, err := ParsePaths(r.URL.Query())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	l := &looker{pick: func(r *conntable.Record) bool { return pick.Matches(r, self) }, paths: only, events: make(chan traced, traceBuffer)}
	if !t.add(l) {
		http.Error(w, fmt.Sprintf("%d others trace already; end one of them", maxTracers), http.StatusTooManyRequests)
		return
	}
	defer t.remove(l)
	w.Header().Set("Content-Type", "application/jsonl")
	flush := http.NewResponseController(w)
	flush.Flush() // so that the client knows that the trace has started
	bw := bufio.NewWriterSize(w, 64<<10)
	out := traceWriter{enc: json.NewEncoder(bw), self: self, names: nodeNames{list: names}}
	for {
		select {
		case <-r.Context().Done():
			return
		case ev := <-l.events:
			err := out.write(&ev, l.dropped.Swap(0))
			if len(l.events) == 0 {
				err = cmp.Or(err, bw.Flush(), flush.Flush())
			}
			if err != nil {
				return
			}
		}
	}
}

type traceWriter struct {
	enc   *json.Encoder
	self  conntable.NodeID
	names nodeNames
}

func (w *traceWriter) write(ev *traced, dropped uint64) error {
	if dropped > 0 {
		if err := w.enc.Encode(TraceEvent{At: ev.at, Dropped: dropped}); err != nil {
			return err
		}
	}
	c := connOf(&ev.r, w.self)
	return w.enc.Encode(TraceEvent{At: ev.at, Path: ev.path, What: ev.what, Node: w.names.of(ev.r.Version.Node, ev.at), Conn: &c})
}

// nodeNames caches the names of NodeIDs.
type nodeNames struct {
	list  func() map[conntable.NodeID]string
	at    time.Time
	names map[conntable.NodeID]string
}

// of returns the name of a node, or its number if it was not heard.
func (n *nodeNames) of(id conntable.NodeID, now time.Time) string {
	if n.names == nil || now.Sub(n.at) > namesFor {
		n.at, n.names = now, n.list()
	}
	if name, ok := n.names[id]; ok {
		return name
	}
	return fmt.Sprintf("%08x", uint32(id))
}

// Print writes ev on one line.
func (ev *TraceEvent) Print(w io.Writer) error {
	at := ev.At.Format("15:04:05.000000")
	if ev.Dropped > 0 {
		_, err := fmt.Fprintf(w, "%s ... %d updates dropped: this terminal is too slow; use filters\n", at, ev.Dropped)
		return err
	}
	if _, err := fmt.Fprintf(w, "%s %-12s %-7s %-10s ", at, ev.Path, ev.What, ev.Node); err != nil {
		return err
	}
	return ev.Conn.Print(w)
}
