package engine

import (
	"context"
	"sync"
	"time"

	"saru/conntable"
	"saru/internal/syncd/kernel"
	"saru/internal/task"
	"saru/syncproto/peer"
)

const (
	// servicesEvery is the usual pause between two readings of the services. After
	// entries were lost it starts at servicesSoonest, because a table that was cleared
	// is usually loaded again at once.
	servicesEvery   = 2 * time.Second
	servicesSoonest = 50 * time.Millisecond

	// maxRemoved bounds the deleted real servers that are remembered. The lost
	// connections of further ones stay in the mirror until their timeout.
	maxRemoved = 1 << 16
)

// A serviceWatch is the state between two readings of the services. IPVS does not
// report changes of its configuration.
type serviceWatch struct {
	wake chan struct{} // asks for more frequent readings

	mu      sync.Mutex // is held during a reading
	readAt  time.Time  // when the last reading began
	took    time.Duration
	removed map[kernel.Target]removedServer
}

// A removedServer is a real server whose deletion flushed its entries.
type removedServer struct {
	item     string    // its name in the list that peers compare
	lastSeen time.Time // when some director last may have had it
}

// watchServices reads the services regularly until ctx ends.
func (e *Engine) watchServices(ctx context.Context) error {
	regular := time.NewTicker(servicesEvery)
	defer regular.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-regular.C:
			e.readServices()
		case <-e.watch.wake:
			for pause := e.pauseAfterLoss(); pause < servicesEvery && task.Pause(ctx, pause); pause = e.pauseAfterLoss() {
				e.readServices()
			}
		}
	}
}

// pauseAfterLoss grows with the time since the last loss. It leaves nine tenths of
// the time to other work, however long a reading takes.
func (e *Engine) pauseAfterLoss() time.Duration {
	e.watch.mu.Lock()
	defer e.watch.mu.Unlock()
	return max(servicesSoonest, time.Since(*e.losses.last.Load())/4, 9*e.watch.took)
}

// readServices reads the services now.
func (e *Engine) readServices() { e.readServicesIfBefore(time.Now()) }

// readServicesIfBefore reads the services, unless the last reading began after at.
func (e *Engine) readServicesIfBefore(at time.Time) {
	w := &e.watch
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.readAt.After(at) {
		return
	}
	began := time.Now()
	now, err := e.kernel.Services()
	if err != nil {
		e.log.Debug("list services", "err", err)
		return
	}
	w.took = time.Since(began)
	e.applyServices(&now)
	w.readAt = began
	e.endAbandoned(began)
}

// applyServices acts on the changes since the last reading. The caller holds e.watch.mu.
func (e *Engine) applyServices(now *kernel.Services) {
	if now.Flushes {
		e.losses.possible.Store(true)
	}
	all, had := serversOf(now.Targets), e.servers.Load()
	all.rememberServices(had)
	e.servers.Store(all)
	e.publishServices(now)
	if e.deferral != nil {
		if err := e.deferral.SetTargets(now); err != nil {
			e.log.Warn("cannot update the services whose first packets are deferred", "err", err)
		}
	}
	before := e.services.Swap(now)
	if before == nil {
		before = &kernel.Services{}
	}
	appeared := map[kernel.Target]struct{}{}
	for t := range now.Targets {
		if _, ok := before.Targets[t]; !ok {
			appeared[t] = struct{}{}
			delete(e.watch.removed, t)
		}
	}
	if !before.Flushes {
		had = nil // The entries of a missing real server may have stayed.
	}
	if len(appeared) > 0 {
		e.reinject(serversOf(appeared), had)
	}
	if now.Flushes {
		e.noteFlushes(before, now)
	}
}

// noteFlushes looks for signs that the kernel has flushed entries since the last reading.
func (e *Engine) noteFlushes(before, now *kernel.Services) {
	for t := range before.Targets {
		if _, ok := now.Targets[t]; !ok && len(e.watch.removed) < maxRemoved {
			e.watch.removed[t] = removedServer{t.ItemName(), time.Now()}
		}
	}
	// The sync threads report no expiry. If the table was cleared and loaded again
	// between two readings, only the number of connections shows it.
	if 2*now.Connections < before.Connections && !kernel.ReportsFirstPackets(e.kernel.Stats().Source) {
		e.audit.hurry()
	}
}

// reinject injects the connections of new real servers again. An entry that the
// kernel could not bind stays unbound until then (net/netfilter/ipvs/ip_vs_sync.c,
// ip_vs_proc_conn). If had is not nil, then at the last reading the kernel had
// flushed the entries of all real servers that are not in it.
func (e *Engine) reinject(appeared, had *servers) {
	n, lastReading := uint64(0), e.clock.At(e.watch.readAt)
	e.table.Each(func(r *conntable.Record) bool {
		if r.Deleted || !appeared.has(r) {
			return true
		}
		inKernel := e.passedHere(r) && (e.isOurs(r.Version) || r.Version.Clock < conntable.LiveClock)
		flushed := had != nil && !had.has(r) && r.Version.Clock < lastReading
		if flushed && e.restore(r) || !inKernel && e.queueForKernel(&r.Key) {
			n++
		}
		return true
	})
	if n > 0 {
		e.reinjected.Add(n)
		e.log.Info("real servers appeared; injecting their connections again", "real_servers", appeared.count, "connections", n)
	}
}

// publishServices publishes the local services and filter, so that peers can detect
// differences.
func (e *Engine) publishServices(s *kernel.Services) {
	items := s.Items
	if f := e.filter.Load().String(); f != "" {
		items = append(items[:len(items):len(items)], peer.ServiceItem{Name: "syncd's filter", Value: f})
	}
	e.session.SetServices(items)
}

// lacksServer reports whether the kernel lacks r's real server. Such a connection waits in
// the mirror until the server appears. Injected now, it would be unbound: it would
// count at no server, drop packets that it should tunnel, and stay unbound after
// the server appears.
func (e *Engine) lacksServer(r *conntable.Record) bool {
	s := e.servers.Load()
	return s != nil && !s.has(r)
}
