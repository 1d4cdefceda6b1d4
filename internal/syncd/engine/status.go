package engine

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"saru/conntable"
	"saru/internal/metrics"
	"saru/internal/syncd/api"
	"saru/internal/syncd/source"
)

// Status returns the present status. It does not look at all connections.
func (e *Engine) Status() api.Status {
	k := e.kernel.Stats()
	waiting, _ := e.toKernel.progress()
	st := api.Status{
		Node: e.node, Synced: e.Synced(), Source: k.Source, NotCovered: slices.Concat(k.NotCovered, source.CommonLimits),
		Degraded: cmp.Or(e.session.NameConflict(), e.session.Trouble(), k.Degraded, e.deferral.Trouble()),
		Filter:   e.filter.Load().String(), Filtered: e.filtered.Load(),
		UptimeS: time.Since(e.startedAt).Round(time.Millisecond).Seconds(),
		Connections: api.ConnectionCounts{
			Mirror: e.table.Len(), Tombstones: e.table.Tombstones(), Limit: e.table.Limit(),
		},
		Peers: e.session.Peers(), Warnings: slices.Concat(e.scan.warnings(), k.Warnings, e.session.Warnings()),
		Kernel: api.KernelCounts{
			Captured: e.captured.Load(), Found: e.found.Load(), Injected: e.injected.Load(),
			Drops: k.Drops + e.kernelErrors.Load(), Reinjected: e.reinjected.Load(), Shed: e.shed.Load() + e.table.Evictions(), Waiting: waiting,
		},
		Records: map[string]uint64{}, Drops: map[string]uint64{},
	}
	o := e.table.CountOwned(e.self)
	st.Connections.Owned, st.Connections.Active, st.Connections.Inactive, st.Connections.Templates = o.Active+o.Inactive+o.Templates, o.Active, o.Inactive, o.Templates
	if e.bridge != nil {
		st.Legacy = e.bridge.Status()
	}
	st.Defer = e.deferral.Counts()
	if w := st.Connections.FullWarning(); w != "" {
		st.Warnings = append(st.Warnings, w)
	}
	if skipped := e.unreadable.Load(); skipped != nil {
		st.Warnings = append(st.Warnings, "the kernel's connection table: "+skipped.Error())
	}
	if w := e.warning.Load(); w != nil && *w != "" {
		st.Warnings = append(st.Warnings, *w)
	}
	if s := e.services.Load(); s != nil {
		st.Connections.Kernel, st.Connections.Buckets = s.Connections, s.Buckets
		if w := st.Connections.CrowdedWarning(s.MaxBuckets); w != "" {
			st.Warnings = append(st.Warnings, w)
		}
	}
	shares := e.owners.ShareCount(time.Now())
	st.Ownership = api.OwnershipStatus{Known: shares > 0, Shares: shares, Contested: e.contested.Load()}
	st.Kernel.HeldBack, st.Audit = e.heldBack.Load(), e.audit.Counts()
	st.Templates.Conflicts, st.Templates.Skipped = e.templates.counts()
	st.Sent.Datagrams, st.Sent.Records = e.session.Sent()
	st.Sent.Suppressed, st.Sent.Refreshed, st.Sent.Handshakes = e.suppressed.Load(), e.refreshed.Load(), e.handshakes.Load()
	st.Sent.RoundS = refreshRoundTime(e.mirrorSize()).Seconds()
	for o := range e.outcomes {
		st.Records[conntable.Outcome(o).String()] = e.outcomes[o].Load()
	}
	e.session.Drops(func(why string, n uint64) {
		if n > 0 {
			st.Drops[why] = n
		}
	})
	for why, n := range k.Malformed {
		if n > 0 {
			st.Drops[why] = n
		}
	}
	return st
}

// Scrape exports Status as Prometheus metrics.
func (e *Engine) Scrape(s *metrics.Sink) error {
	st := e.Status()
	st.Scrape(s)
	s.Counter("mirror_expired_total", "Connections that left the mirror at their deadline.", e.expired.Load())
	s.Counter("kernel_outrun_total", "Peers' records not injected since newer state was here.", e.superseded.Load())
	e.session.Drops(func(why string, n uint64) {
		s.Counter("drops_total", "Datagrams, records and streams dropped, by reason.", n, "reason", why)
	})
	for why, n := range e.kernel.Stats().Malformed {
		s.Counter("drops_total", "Datagrams, records and streams dropped, by reason.", n, "reason", why)
	}
	e.bridge.scrape(s)
	return nil
}

// Summary returns the status in one line.
func (e *Engine) Summary() string {
	peers := e.session.Peers()
	up := 0
	for i := range peers {
		if peers[i].State != "silent" {
			up++
		}
	}
	state := "joining"
	if e.Synced() {
		state = "synced"
	}
	line := fmt.Sprintf("%s, %d of %d peers up, %d connections", state, up, len(peers), e.table.Len())
	if why := cmp.Or(e.session.NameConflict(), e.session.Trouble()); why != "" {
		line += "; " + why
	}
	return line
}

// Backlog returns how many updates wait for the peers, and how many have gone out.
func (e *Engine) Backlog() (waiting int, done uint64) { return e.toPeers.progress() }

// DelayedStarts returns how many peers this node joined without, as they never answered.
func (e *Engine) DelayedStarts() uint64 { return e.session.UnverifiedPeerCount() }

// SetWarning makes Status show the caller's warning w. An empty w removes it.
func (e *Engine) SetWarning(w string) { e.warning.Store(&w) }
