package api

import (
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"time"

	"saru/internal/config"
)

// A TracePath is the direction in which an update passes.
type TracePath string

// Paths.
const (
	PathCaptured   TracePath = "captured"     // from the kernel
	PathSent       TracePath = "sent"         // to the peers
	PathReceived   TracePath = "received"     // from a peer
	PathInjected   TracePath = "injected"     // to the kernel
	PathFromLegacy TracePath = "legacy_heard" // from a legacy director
	PathToLegacy   TracePath = "legacy_told"  // to legacy directors
)

var tracePaths = []TracePath{PathCaptured, PathSent, PathReceived, PathInjected, PathFromLegacy, PathToLegacy}

// ParseTracePaths checks the list of paths of GET /trace.
func ParseTracePaths(v url.Values) (out []TracePath, err error) {
	for _, s := range strings.FieldsFunc(v.Get("path"), func(c rune) bool { return c == ',' }) {
		if !slices.Contains(tracePaths, TracePath(s)) {
			return nil, config.Invalidf("--path %q: use some of %v, with commas between", s, tracePaths)
		}
		out = append(out, TracePath(s))
	}
	return out, nil
}

// An TraceEvent is one update, or the number of updates dropped since the previous
// event because the client is too slow.
type TraceEvent struct {
	At      time.Time `json:"at"`
	Path    TracePath `json:"path,omitempty"`
	What    string    `json:"what,omitempty"` // new, change, refresh, close; or why it changed nothing: same, stale, late, full, absurd
	Node    string    `json:"node,omitempty"` // the node that made its version
	Dropped uint64    `json:"dropped,omitempty"`
	*Conn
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
