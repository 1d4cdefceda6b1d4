package api

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"saru/conntable"
)

// Serve answers GET /trace on the node self. It writes one event per line until the
// client disconnects. names returns the names of the known nodes.
func (t *Tracer) Serve(w http.ResponseWriter, r *http.Request, self conntable.NodeID, names func() map[conntable.NodeID]string) {
	pick, err := ParseQuery(r.URL.Query())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	only, err := ParseTracePaths(r.URL.Query())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	l := &traceClient{pick: func(r *conntable.Record) bool { return pick.Matches(r, self) }, paths: only, events: make(chan tracedUpdate, TraceBufferLen)}
	if !t.add(l) {
		http.Error(w, fmt.Sprintf("%d others trace already; end one of them", MaxTraceClients), http.StatusTooManyRequests)
		return
	}
	defer t.remove(l)
	w.Header().Set("Content-Type", "application/jsonl")
	flush := http.NewResponseController(w)
	flush.Flush() // so that the client knows that the trace has started
	bw := bufio.NewWriterSize(w, 64<<10)
	out := eventWriter{enc: json.NewEncoder(bw), self: self, names: nodeNames{list: names}}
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

type eventWriter struct {
	enc   *json.Encoder
	self  conntable.NodeID
	names nodeNames
}

func (w *eventWriter) write(ev *tracedUpdate, dropped uint64) error {
	if dropped > 0 {
		if err := w.enc.Encode(TraceEvent{At: ev.at, Dropped: dropped}); err != nil {
			return err
		}
	}
	c := ConnOf(&ev.r, w.self)
	return w.enc.Encode(TraceEvent{At: ev.at, Path: ev.path, What: ev.what, Node: w.names.of(ev.r.Version.Node, ev.at), Conn: &c})
}

// namesFor is how long node names are cached.
const namesFor = time.Second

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
