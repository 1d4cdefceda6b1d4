package trace

import (
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"time"

	"saru/internal/config"
	"saru/internal/syncd/view"
)

// A Path is the direction in which an update passes.
type Path string

// Paths.
const (
	Captured   Path = "captured"     // from the kernel
	Sent       Path = "sent"         // to the peers
	Received   Path = "received"     // from a peer
	Injected   Path = "injected"     // to the kernel
	FromLegacy Path = "legacy_heard" // from a legacy director
	ToLegacy   Path = "legacy_told"  // to legacy directors
)

var paths = []Path{Captured, Sent, Received, Injected, FromLegacy, ToLegacy}

// ParsePaths checks the list of paths of GET /trace.
func ParsePaths(v url.Values) (out []Path, err error) {
	for _, s := range strings.FieldsFunc(v.Get("path"), func(c rune) bool { return c == ',' }) {
		if !slices.Contains(paths, Path(s)) {
			return nil, config.Invalidf("--path %q: use some of %v, with commas between", s, paths)
		}
		out = append(out, Path(s))
	}
	return out, nil
}

// An Event is one update, or the number of updates dropped since the previous
// event because the client is too slow.
type Event struct {
	At      time.Time `json:"at"`
	Path    Path      `json:"path,omitempty"`
	What    string    `json:"what,omitempty"` // new, change, refresh, close; or why it changed nothing: same, stale, late, full, absurd
	Node    string    `json:"node,omitempty"` // the node that made its version
	Dropped uint64    `json:"dropped,omitempty"`
	*view.Conn
}

// Print writes ev on one line.
func (ev *Event) Print(w io.Writer) error {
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
