package checkd

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"saru/internal/checkd/api"
	"saru/internal/checkd/names"
	"saru/internal/checkd/settings"
	"saru/internal/eventlog"
	"saru/internal/task"
)

const (
	// hostsEvery is the pause between two rounds over the names without resolve=, and
	// hostPause that between two names. A file may have thousands.
	hostsEvery = 10 * time.Second
	hostPause  = 20 * time.Millisecond

	// movedAfter is the number of answers in a row that must lack the address in use.
	movedAfter = 2
)

// A hostWatch reports names without resolve= that no longer have the address in use. It
// does not follow them: such a name stands for one address until the next reload.
type hostWatch struct {
	d *daemon

	mu    sync.Mutex
	moves map[settings.Host]move
}

type move struct {
	answers int
	since   time.Time
	to      netip.Addr
}

func (w *hostWatch) run(ctx context.Context) error {
	for task.Pause(ctx, hostsEvery) {
		w.look(ctx, w.d.reloader.current.Load().Hosts)
	}
	return nil
}

func (w *hostWatch) look(ctx context.Context, hosts []settings.Host) {
	moves := map[settings.Host]move{}
	for _, h := range hosts {
		if !task.Pause(ctx, hostPause) {
			return
		}
		m := w.moves[h] // Only this goroutine writes the field.
		a := names.NewResolver(w.d.Loader.Resolver, nil).Lookup(ctx, names.Query{Name: h.Name, IPv6: h.Addr.Is6()})
		if slices.ContainsFunc(a.Endpoints, func(e names.Endpoint) bool { return e.Addr.Addr() == h.Addr }) {
			continue
		}
		if a.Err == nil {
			if m.answers++; m.answers == 1 {
				m.since = time.Now()
			}
			if m.to = a.Endpoints[0].Addr.Addr(); m.answers == movedAfter {
				w.d.events.warn(eventlog.Settings, "%s", m.describe(h))
			}
		}
		moves[h] = m
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.moves = moves
}

func (m move) describe(h settings.Host) string {
	return fmt.Sprintf("%v is still in use for %s, which has had the address %v since %s; run 'checkd reload', or give a real server resolve=all",
		h.Addr, h.Name, m.to, m.since.Local().Format(time.DateTime))
}

// report adds the names that have moved to the problems of a status.
func (w *hostWatch) report(st *api.Status) {
	w.mu.Lock()
	defer w.mu.Unlock()
	reported := 0
	for _, h := range w.d.reloader.current.Load().Hosts {
		if m := w.moves[h]; m.answers >= movedAfter && reported < mostNameProblems {
			st.Problems, reported = append(st.Problems, m.describe(h)), reported+1
		}
	}
}
