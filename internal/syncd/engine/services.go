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
	// servicesPollInterval is the usual pause between two readings of the services. After
	// entries were lost it starts at minServicesPollInterval, because a table that was cleared
	// is usually loaded again at once.
	servicesPollInterval    = 2 * time.Second
	minServicesPollInterval = 50 * time.Millisecond
)

// A serviceWatch is the state between two readings of the services. IPVS does not
// report changes of its configuration.
type serviceWatch struct {
	// wake asks for a reading now, and for more frequent readings afterwards.
	wake chan struct{}
	// everFlushed is set for good once expire_nodest_conn was seen switched on. The audit may
	// notice a flush long after the setting was switched off again.
	everFlushed atomic.Bool

	// mu is held during a reading, and guards the fields below.
	mu sync.Mutex
	// readAt is when the last successful reading began.
	readAt    time.Time
	deletions map[source.Target]deletedServer
	shrunken  shrunkenServers
}

func newServiceWatch() *serviceWatch {
	return &serviceWatch{
		wake: make(chan struct{}, 1), deletions: map[source.Target]deletedServer{},
		shrunken: shrunkenServers{servers: map[source.Target]bool{}},
	}
}

// watchServices reads the services regularly until ctx ends.
func (e *Engine) watchServices(ctx context.Context) error {
	regular := time.NewTicker(servicesPollInterval)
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
		// The reading below answers this request.
		case <-e.watch.wake:
		default:
		}
		start := time.Now()
		e.readServices()
		if !task.Pause(ctx, min(max(minServicesPollInterval, 9*time.Since(start)), servicesPollInterval)) {
			return
		}
		_, last := e.expiries.state()
		pause := time.Since(last) / 4
		if pause >= servicesPollInterval {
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
	e.restoreShrunkenServers(&now, false)
	e.endAbandonedConns()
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
		e.restoreShrunkenServers(e.services.Load(), true)
	}
	return nil
}

// applyServices acts on the changes since the last reading. The caller holds e.watch.mu.
func (e *Engine) applyServices(current *source.Services) {
	if current.FlushesOnDelete {
		e.watch.everFlushed.Store(true)
	}
	all, previous := newRealServers(current.Targets), e.servers.Load()
	if previous != nil {
		all.noteDeletions(previous)
	}
	e.servers.Store(all)
	e.publishServices(current)
	if e.deferral != nil {
		if err := e.deferral.SetTargets(current); err != nil {
			e.log.Warn("cannot update the services whose first packets are deferred", "err", err)
		}
	}
	before := e.services.Swap(current)
	if before == nil {
		before = &source.Services{}
	}
	appeared := map[source.Target]struct{}{}
	for t := range current.Targets {
		if _, ok := before.Targets[t]; !ok {
			appeared[t] = struct{}{}
			delete(e.watch.deletions, t)
		}
	}
	if !before.FlushesOnDelete {
		previous = nil // The entries of a missing real server may have stayed.
	}
	if len(appeared) > 0 {
		e.reinjectForNewServers(newServerAddrSet(appeared), previous)
	}
	if current.FlushesOnDelete {
		e.noteFlushes(before, current)
	}
}

// reinjectForNewServers injects the connections of new real servers again. An entry that the
// kernel could not bind to its real server stays unbound until it is injected again
// (net/netfilter/ipvs/ip_vs_sync.c, ip_vs_proc_conn). If previous is not nil, then at the last
// reading the kernel had flushed the entries of all real servers that previous lacks.
func (e *Engine) reinjectForNewServers(appeared serverAddrSet, previous *realServers) {
	n, lastReading := uint64(0), e.clock.At(e.watch.readAt)
	e.table.Each(func(r *conntable.Record) bool {
		if r.Deleted || !appeared.has(r) {
			return true
		}
		inKernel := e.isFromLocalKernel(r) && (e.isFromThisRun(r.Version) || isFoundVersion(r.Version))
		flushed := previous != nil && !previous.has(r) && r.Version.Clock < lastReading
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
