package engine

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"saru/conntable"
	"saru/internal/syncd/source"
	"saru/internal/task"
	"saru/syncproto/peer"
)

const (
	// servicesEvery is the usual pause between two readings of the services. After
	// entries were lost it starts at servicesSoonest, because a table that was cleared
	// is usually loaded again at once.
	servicesEvery   = 2 * time.Second
	servicesSoonest = 50 * time.Millisecond
)

// A serviceWatch is the state between two readings of the services. IPVS does not
// report changes of its configuration.
type serviceWatch struct {
	wake chan struct{} // asks for a reading, and for more frequent ones
	// everFlushed is set for good once expire_nodest_conn was seen switched on. The audit
	// may notice a flush long after the setting was taken back.
	everFlushed atomic.Bool

	mu        sync.Mutex // is held during a reading
	readAt    time.Time  // when the last successful reading began
	deletions map[source.Target]deletion
	shrunken  shrunken
}

func newServiceWatch() *serviceWatch {
	return &serviceWatch{
		wake: make(chan struct{}, 1), deletions: map[source.Target]deletion{},
		shrunken: shrunken{servers: map[source.Target]bool{}},
	}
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
			e.readServicesOften(ctx)
		}
	}
}

// readServicesOften reads the services at pauses that grow with the time since the last
// early expiry. It leaves nine tenths of the time to other work.
func (e *Engine) readServicesOften(ctx context.Context) {
	for {
		select {
		case <-e.watch.wake: // This reading answers it.
		default:
		}
		start := time.Now()
		e.readServices()
		if !task.Pause(ctx, min(max(servicesSoonest, 9*time.Since(start)), servicesEvery)) {
			return
		}
		_, last := e.expiries.state()
		pause := time.Since(last) / 4
		if pause >= servicesEvery {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-e.watch.wake:
		case <-time.After(pause - time.Since(start)):
		}
	}
}

// readServices reads the services now, and reports whether it could.
func (e *Engine) readServices() bool { return e.readServicesSince(time.Now()) }

// readServicesSince reads the services, unless the last reading began after the given time.
// It reports whether there has been such a reading.
func (e *Engine) readServicesSince(at time.Time) bool {
	w := e.watch
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.readAt.After(at) {
		return true
	}
	began := time.Now()
	expired, _ := e.expiries.state()
	now, err := e.kernel.Services()
	if err != nil {
		e.log.Debug("list services", "err", err)
		return false
	}
	e.applyServices(&now)
	w.readAt = began
	e.resolveExpiries(expired, &now)
	e.restoreShrunken(&now, false)
	e.endAbandoned()
	return true
}

// restoreLostNow queues every entry that the services show to be lost and restorable.
func (e *Engine) restoreLostNow() error {
	if !e.readServices() && e.watch.everFlushed.Load() {
		return errors.New("cannot read the IPVS services, so the kernel may lack connections")
	}
	// The other sources report each lost entry.
	if !source.ReportsFirstPackets(e.kernel.Stats().Source) {
		e.watch.mu.Lock()
		defer e.watch.mu.Unlock()
		e.restoreShrunken(e.services.Load(), true)
	}
	return nil
}

// applyServices acts on the changes since the last reading. The caller holds e.watch.mu.
func (e *Engine) applyServices(now *source.Services) {
	if now.Flushes {
		e.watch.everFlushed.Store(true)
	}
	all, had := serversOf(now.Targets), e.servers.Load()
	if had != nil {
		all.noteDeletions(had)
	}
	e.servers.Store(all)
	e.publishServices(now)
	if e.deferral != nil {
		if err := e.deferral.SetTargets(now); err != nil {
			e.log.Warn("cannot update the services whose first packets are deferred", "err", err)
		}
	}
	before := e.services.Swap(now)
	if before == nil {
		before = &source.Services{}
	}
	appeared := map[source.Target]struct{}{}
	for t := range now.Targets {
		if _, ok := before.Targets[t]; !ok {
			appeared[t] = struct{}{}
			delete(e.watch.deletions, t)
		}
	}
	if !before.Flushes {
		had = nil // The entries of a missing real server may have stayed.
	}
	if len(appeared) > 0 {
		e.reinject(addressesOf(appeared), had)
	}
	if now.Flushes {
		e.noteFlushes(before, now)
	}
}

// reinject injects the connections of new real servers again. An entry that the
// kernel could not bind stays unbound until then (net/netfilter/ipvs/ip_vs_sync.c,
// ip_vs_proc_conn). If had is not nil, then at the last reading the kernel had
// flushed the entries of all real servers that are not in it.
func (e *Engine) reinject(appeared addresses, had *servers) {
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
		e.log.Info("real servers appeared; injecting their connections again", "real_servers", len(appeared), "connections", n)
	}
}

// publishServices publishes the local services and filter, so that peers can detect
// differences.
func (e *Engine) publishServices(s *source.Services) {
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
