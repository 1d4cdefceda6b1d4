package api

import (
	"saru/internal/daemon/metrics"
	"saru/syncproto/peer"
)

// Scrape exports st as Prometheus metrics, except for Legacy and DropsByReason.
func (st *Status) Scrape(s *metrics.Sink) {
	s.Flag("synced", "1 if this node holds the cluster's connections.", st.Synced)
	s.Flag("degraded", "1 if capture, injection or the network to the peers fails, or another node has this name.", st.DegradedReason != "")
	s.Gauge("uptime_seconds", "Time since this node started.", st.UptimeSeconds)
	s.Counter("filtered_total", "Records of services that are not mirrored.", st.RecordsFilteredOut)
	for outcome, n := range st.RecordsByOutcome {
		s.Counter("records_total", "Records received from peers, by outcome.", n, "outcome", outcome)
	}
	s.Counter("sent_datagrams_total", "Datagrams of records sent to the peers.", st.Sent.Datagrams)
	s.Counter("sent_records_total", "Records sent to the peers.", st.Sent.Records)
	st.Connections.scrape(s)
	st.Kernel.scrape(s)
	st.scrapeAudit(s)
	st.Window.scrape(s)
	st.Defer.scrape(s)
	st.scrapePeers(s)
}

func (c *ConnectionCounts) scrape(s *metrics.Sink) {
	s.Gauge("mirror_connections", "Connections in the mirror.", float64(c.InMirror))
	s.Gauge("mirror_limit", "Maximum number of entries in the mirror.", float64(c.MirrorLimit))
	s.Gauge("mirror_tombstones", "Deleted connections still remembered.", float64(c.Tombstones))
	for _, x := range []struct {
		kind string
		n    int
	}{{"active", c.OwnedActive}, {"inactive", c.OwnedInactive}, {"template", c.OwnedTemplates}} {
		s.Gauge("owned_connections", "Connections that this director announced last: summed over directors, each counts once.", float64(x.n), "kind", x.kind)
	}
	s.Gauge("kernel_connections", "Connections that the kernel counts at real servers.", float64(c.InKernel))
	s.Gauge("kernel_table_buckets", "Buckets of the kernel's connection table.", float64(c.KernelHashBuckets))
}

func (k *KernelCounts) scrape(s *metrics.Sink) {
	s.Counter("kernel_captured_total", "Records that the kernel reported.", k.RecordsCaptured)
	s.Counter("kernel_found_total", "Connections found in the kernel's table at start or by the audit.", k.FoundByScan)
	s.Counter("kernel_held_back_total", "Records not injected since their real server was unknown here.", k.RecordsWithoutServer)
	s.Counter("kernel_injected_total", "Records injected into the kernel.", k.Injected)
	s.Counter("kernel_reinjected_total", "Connections injected again because the kernel lacked them or their real server appeared.", k.Reinjected)
	s.Counter("kernel_drops_total", "Records lost on the way to or from the kernel.", k.RecordsDropped)
	s.Gauge("kernel_waiting", "Records that wait to be injected.", float64(k.AwaitingInjection))
	s.Counter("shed_total", "Connections that a full mirror refused from the kernel, or evicted.", k.DroppedMirrorFull)
}

func (st *Status) scrapePeers(s *metrics.Sink) {
	for i := range st.Peers {
		scrapePeer(s, &st.Peers[i])
	}
}

func scrapePeer(s *metrics.Sink, p *peer.PeerStatus) {
	of := []string{"peer", p.Name}
	s.Flag("peer_up", "1 if the peer is heard.", p.State != "silent", of...)
	s.Flag("peer_synced", "1 if the peer says that it holds the cluster's connections.", p.Synced, of...)
	s.Gauge("peer_heard_seconds", "Time since the peer's last heartbeat.", p.HeardMS/1000, of...)
	s.Gauge("peer_connections", "Connections that the peer says it has.", float64(p.Connections), of...)
	s.Gauge("peer_protocol_version", "The highest version of the protocol that the peer understands.", float64(p.Version), of...)
	s.Gauge("peer_lag_seconds", "Age of the oldest datagram that is missing.", p.LagMS/1000, of...)
	s.Counter("peer_received_total", "Records received.", p.Received, of...)
	s.Counter("peer_lost_total", "Datagrams that were missing.", p.Lost, of...)
	s.Counter("peer_repaired_total", "Datagrams that were missing and resent.", p.Repaired, of...)
	s.Gauge("peer_missing_datagrams", "Datagrams that are missing still.", float64(p.Missing), of...)
	s.Counter("peer_repairs_total", "Times that tables differed and were repaired.", p.Repairs, of...)
	s.Counter("peer_mended_total", "Records received by table repairs.", p.Mended, of...)
	s.Counter("peer_pulled_total", "Records received by bulk pulls.", p.Pulled, of...)
	s.Gauge("peer_pull_records", "Records received by the current or last pull.", float64(p.PullDone), of...)
	s.Gauge("peer_pull_connections", "Connections that the peer had when the current or last pull began.", float64(p.PullTotal), of...)
	s.Counter("peer_restarts_total", "Restarts of the peer.", p.Restarts, of...)
	s.Gauge("peer_datagram_bytes", "The largest datagram from here that the peer got lately.", float64(p.Datagram), of...)
	s.Flag("peer_alone", "1 if the peer gets unicast because multicast does not reach it.", p.Path == "alone", of...)
	s.Gauge("peer_drift", "Differences between the peer's services and real servers and ours.", float64(len(p.Drift)), of...)
	if p.DigestEqual != nil {
		s.Flag("peer_digest_equal", "1 if the peer's table was equal at the last comparison.", *p.DigestEqual, of...)
	}
}

// scrapeAudit exports the metrics of the audit and of refreshes.
func (st *Status) scrapeAudit(s *metrics.Sink) {
	a := &st.Audit
	s.Counter("audit_passes_total", "Times that the kernel's table was compared with the mirror.", a.Passes)
	s.Gauge("audit_pass_seconds", "How long the last comparison took.", a.LastPassSeconds)
	s.Gauge("audit_cpu_share", "Share of one core that comparing takes.", a.CPUFraction)
	for _, x := range []struct {
		what string
		n    uint64
	}{{"told", a.ChangesAnnounced}, {"gone", a.ConnsEnded}, {"reinjected", a.Reinjected}, {"deleted", a.EntriesDeleted}} {
		s.Counter("audit_mended_total", "Connections in which kernel and mirror differed, by what was done.", x.n, "what", x.what)
	}
	s.Gauge("audit_entries", "Entries of the kernel's table in the last comparison.", float64(a.KernelEntries))
	s.Counter("audit_cut_short_total", "Comparisons that ended with an error.", a.FailedPasses)
	s.Gauge("held_connections", "Connections of the mirror whose real server the kernel does not know.", float64(a.EntriesWithoutServer))
	s.Counter("template_conflicts_total", "Persistence templates for which two directors had chosen different real servers.", st.Templates.Conflicts)
	s.Counter("template_conflicts_left_total", "Template conflicts left unresolved because too many were being resolved.", st.Templates.ConflictsSkipped)
	s.Gauge("ownership_shares", "Shares for which saru reports the buckets served here.", float64(st.Ownership.ShareCount))
	s.Flag("ownership_known", "1 if saru reports which connections are active here.", st.Ownership.ReportedBySaru)
	s.Counter("contested_total", "Peers' records refused because this director serves the connection.", st.Ownership.PeerRecordsRejected)
	s.Counter("refreshes_suppressed_total", "Refreshes not sent because the peers did not need them.", st.Sent.RefreshesSuppressed)
	s.Counter("retold_total", "Connections refreshed before peers would expire them.", st.Sent.RefreshesSent)
	s.Gauge("refresh_round_seconds", "How long it takes to look through the mirror for refreshes that are due.", st.Sent.RefreshScanSeconds)
	s.Counter("handshakes_told_total", "Half-open connections announced because saru moved buckets.", st.Sent.HalfOpenConns)
}

func (c *DeferCounts) scrape(s *metrics.Sink) {
	if c == nil {
		return
	}
	s.Flag("defer_in_effect", "1 if first packets are held back: a peer is heard, and BPF or the module captures.", c.InEffect)
	s.Gauge("defer_max_seconds", "How long a first packet may be held back.", float64(c.MaxDelayMS)/1000)
	s.Gauge("defer_waiting", "First packets that are held back now.", float64(c.HeldNow))
	s.Counter("defer_held_total", "First packets that were held back.", c.Held)
	s.Counter("defer_acknowledged_total", "First packets released because a peer has the connection.", c.ReleasedByReceipt)
	s.Counter("defer_late_total", "First packets released at the timeout.", c.ReleasedByTimeout)
	s.Counter("defer_dropped_total", "Deferred packets that the kernel dropped, as it does when a firewall is reloaded.", c.DroppedByKernel)
	s.Counter("defer_passed_total", "First packets that were not held back: known before, no peer, neither BPF nor the module, or too many.", c.PassedWithoutHolding)
}

// Scrape exports l as Prometheus metrics, except for DropsByReason.
func (l *LegacyStatus) Scrape(s *metrics.Sink) {
	s.Flag("legacy_up", "1 if the interface to legacy directors works.", l.DownReason == "")
	s.Counter("legacy_heard_total", "Records received from legacy directors.", l.RecordsReceived)
	s.Counter("legacy_taken_total", "Records from legacy directors that changed the mirror.", l.RecordsMerged)
	s.Counter("legacy_told_total", "Records sent to legacy directors.", l.RecordsSent)
	s.Counter("legacy_again_total", "Records sent to legacy directors as repetitions.", l.RecordsResent)
	s.Counter("legacy_passes_total", "Times that all connections were sent to legacy directors.", l.ResendPasses)
}
