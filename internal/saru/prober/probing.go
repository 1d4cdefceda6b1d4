package prober

import (
	"context"
	"maps"
	"sync"
	"time"

	"saru/internal/saru/probe"
	"saru/partition"
)

// sendDueProbes sends the probes that are due on all paths, and waits for their outcomes. It
// reports whether any failed.
func (m *Monitor) sendDueProbes(ctx context.Context) (failed bool) {
	type sentProbe struct {
		probe.Attempt
		path   *probePath
		bucket int
	}
	var attempts []sentProbe
	var requests []Request
	for _, p := range m.paths {
		for _, a := range p.watcher.DueProbes(m.now(), p.cluster) {
			if q, bucket, ok := p.requestFor(a, m.histories[a.To]); ok {
				attempts, requests = append(attempts, sentProbe{a, p, bucket}), append(requests, q)
			} else {
				p.watcher.Record(m.now(), a, probe.Inconclusive)
			}
		}
	}
	if len(attempts) == 0 {
		return false
	}
	replies, err := Send(m.settings.Interface, requests, probe.ReplyTimeout(m.settings.Lease))
	if err != nil {
		m.log.Debug("cannot send probes", "err", err)
		// No probe was sent.
		replies = make([]Reply, len(attempts))
	}
	cameBack := sync.OnceValue(m.sawPacketsToOwnMAC)
	for i := range replies {
		a := &replies[i]
		// A probe that the router handed back to this director counts as not sent.
		if attempts[i].path.routed && !a.Received && cameBack() {
			a.Sent = false
		}
		failed = failed || a.Sent && (!a.Received || requests[i].SYN && !a.Accepted && attempts[i].path.cluster.ExpectsAccept)
	}
	if failed && m.readOpenBuckets(ctx) != nil {
		return false // The call fails only when ctx has ended.
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, a := range attempts {
		o := probe.Inconclusive
		// A probe counts only if its bucket did not move meanwhile.
		if h := m.histories[a.To]; h != nil && h.current.Has(a.bucket) {
			o = a.path.classifyReply(a.Attempt, replies[i], h)
		}
		if a.path.isUsable {
			m.outcomeCounts[o.String()]++
		}
		a.path.recordOutcome(m.now(), a.Attempt, o)
	}
	return failed
}

// sawPacketsToOwnMAC reports whether packets for a virtual address came to this director's own
// MAC since the last call. A router with such an ARP entry hands probes back to their sender,
// so their failure shows nothing about the probed director.
func (m *Monitor) sawPacketsToOwnMAC() bool {
	if m.settings.Mode.Forwards() {
		// In mode forward all packets come to an own MAC, and are handed on.
		return false
	}
	st, err := m.cfg.Stats()
	was := m.ownMACPackets
	m.ownMACPackets = st.Own
	return err == nil && st.Own > was
}

// sampleBuckets records each director's buckets, and updates the probes' targets.
func (m *Monitor) sampleBuckets(ctx context.Context) error {
	if s := m.cfg.Settings(); s != m.settings {
		// Under a new plan the buckets hold other flows, so their history is void.
		m.settings = s
		clear(m.histories)
	}
	if err := m.readOpenBuckets(ctx); err != nil {
		return err
	}
	if now := m.now(); now-m.sampledAt >= time.Second-evaluateJitter {
		m.sampledAt = now
		for _, h := range m.histories {
			h.samples = append(h.samples, h.current)
			h.samples = h.samples[max(0, len(h.samples)-settledSeconds):]
		}
	}
	for _, p := range m.paths {
		if p.routerMAC = m.neighbours.routerMAC(p.is4); p.routed && p.routerMAC == [6]byte{} {
			continue
		}
		was := p.disabledReason
		p.refresh(m.settings, m.cfg.Services, m.now(), m.sendsProbes.Load())
		if p.disabledReason != was && p.disabledReason != "" && !p.routed {
			m.log.Info("this director sends no probes", "family", p, "why", p.disabledReason)
		}
	}
	return nil
}

// readOpenBuckets records the open buckets of each director that is heard.
func (m *Monitor) readOpenBuckets(ctx context.Context) error {
	all, macs, unflooded, err := m.cfg.Engine.Holdings(ctx)
	if err != nil {
		return err
	}
	m.neighbours.missesPeerFrames.Store(m.sendsProbes.Load() && unflooded)
	present := map[string]bool{}
	for _, a := range all {
		mac, heard := macs[a.Name]
		if !heard {
			continue
		}
		present[a.Name] = true
		if m.histories[a.Name] == nil {
			m.histories[a.Name] = &bucketHistory{}
		}
		m.histories[a.Name].current, m.histories[a.Name].mac = a.Open, mac
	}
	maps.DeleteFunc(m.histories, func(name string, _ *bucketHistory) bool { return !present[name] })
	return nil
}

// A bucketHistory records a director's open buckets over the last seconds.
type bucketHistory struct {
	current partition.Set
	// samples has one set for each second, the latest last, and at most settledSeconds of
	// them.
	samples []partition.Set
	// mac is the source of the director's frames.
	mac [6]byte
}

// openFor returns the buckets that have been open for at least that many seconds.
func (h *bucketHistory) openFor(seconds int) (s partition.Set) {
	if len(h.samples) < seconds {
		return s
	}
	s = h.current
	for _, b := range h.samples[len(h.samples)-seconds:] {
		s = s.Intersect(b)
	}
	return s
}
