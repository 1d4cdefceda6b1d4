package checkd

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"saru/internal/base/task"
	"saru/internal/checkd/api"
	"saru/internal/checkd/names"
	"saru/internal/checkd/settings"
	"saru/internal/daemon/eventlog"
)

const (
	// hostRecheckInterval is the pause between two rounds over the names without resolve=, and
	// hostLookupPause the pause between two names. A file may have thousands.
	hostRecheckInterval = 10 * time.Second
	hostLookupPause     = 20 * time.Millisecond

	// answersToConfirmAddressChange is the number of answers in a row that must lack the
	// address in use.
	answersToConfirmAddressChange = 2
)

// A hostWatcher warns when a host name without resolve= no longer resolves to the address in
// use. It changes nothing: such a name stands for one address until the next reload.
type hostWatcher struct {
	daemon *daemon

	mu                  sync.Mutex
	addressChangeByHost map[settings.Host]addressChange
}

// An addressChange records that the answers for a name lack the address in use.
type addressChange struct {
	answersWithoutOldAddr int
	since                 time.Time
	newAddr               netip.Addr
}

func (w *hostWatcher) run(ctx context.Context) error {
	for task.Pause(ctx, hostRecheckInterval) {
		w.lookUpHosts(ctx, w.daemon.reloader.activeConfig.Load().ResolvedHosts)
	}
	return nil
}

func (w *hostWatcher) lookUpHosts(ctx context.Context, hosts []settings.Host) {
	moves := map[settings.Host]addressChange{}
	for _, h := range hosts {
		if !task.Pause(ctx, hostLookupPause) {
			return
		}
		// Reading needs no lock, because only this goroutine writes the field.
		m := w.addressChangeByHost[h]
		a := names.NewResolver(w.daemon.Loader.Resolver, nil).Lookup(ctx, names.Query{Name: h.Name, IPv6: h.Addr.Is6()})
		if slices.ContainsFunc(a.Endpoints, func(e names.Endpoint) bool { return e.Addr.Addr() == h.Addr }) {
			continue
		}
		if a.Err == nil {
			m.answersWithoutOldAddr++
			if m.answersWithoutOldAddr == 1 {
				m.since = time.Now()
			}
			m.newAddr = a.Endpoints[0].Addr.Addr()
			if m.answersWithoutOldAddr == answersToConfirmAddressChange {
				w.daemon.events.warn(eventlog.KindSettings, "%s", m.describe(h))
			}
		}
		moves[h] = m
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.addressChangeByHost = moves
}

func (c addressChange) describe(h settings.Host) string {
	return fmt.Sprintf("%v is still in use for %s, which has had the address %v since %s; run 'checkd reload', or give a real server resolve=all",
		h.Addr, h.Name, c.newAddr, c.since.Local().Format(time.DateTime))
}

// addToStatus adds the names that have moved to the problems of a status.
func (w *hostWatcher) addToStatus(st *api.Status) {
	w.mu.Lock()
	defer w.mu.Unlock()
	reported := 0
	for _, h := range w.daemon.reloader.activeConfig.Load().ResolvedHosts {
		if m := w.addressChangeByHost[h]; m.answersWithoutOldAddr >= answersToConfirmAddressChange && reported < maxDNSProblemsInStatus {
			st.Problems, reported = append(st.Problems, m.describe(h)), reported+1
		}
	}
}
