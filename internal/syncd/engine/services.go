package engine

import (
	"time"

	"saru/conntable"
	"saru/internal/syncd/kernel"
	"saru/syncproto/peer"
)

const servicesEvery = 2 * time.Second

// watchServices reads the services, and injects the connections of new real servers
// again. An entry that the kernel could not bind stays unbound until then
// (net/netfilter/ipvs/ip_vs_sync.c, ip_vs_proc_conn).
func (e *Engine) watchServices() {
	now, err := e.kernel.Services()
	if err != nil {
		e.log.Debug("list services", "err", err)
		return
	}
	all := serversOf(now.Targets)
	e.servers.Store(&all)
	e.publishServices(&now)
	if e.deferral != nil {
		if err := e.deferral.SetTargets(&now); err != nil {
			e.log.Warn("cannot update the services whose first packets are deferred", "err", err)
		}
	}
	before := e.services.Swap(&now)
	if before == nil {
		before = &kernel.Services{}
	}
	appeared := map[kernel.Target]struct{}{}
	for t := range now.Targets {
		if _, ok := before.Targets[t]; !ok {
			appeared[t] = struct{}{}
		}
	}
	if len(appeared) > 0 {
		e.reinject(serversOf(appeared))
	}
}

func (e *Engine) reinject(to servers) {
	n := uint64(0)
	e.table.Each(func(r *conntable.Record) bool {
		found := r.Version.Node == e.self && r.Version.Clock < conntable.LiveClock
		if r.Deleted || e.isOurs(r.Version) || found || !to.has(r) {
			return true
		}
		if e.queueForKernel(&r.Key) {
			n++
		}
		return true
	})
	if n > 0 {
		e.reinjected.Add(n)
		e.log.Info("real servers appeared; injecting their connections again", "real_servers", len(to), "connections", n)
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
