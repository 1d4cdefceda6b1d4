package api

import (
	"reflect"
	"runtime"
	"strconv"
	"strings"

	"saru/internal/daemon/metrics"
)

// Scrape writes the status as metrics.
func (st *Status) Scrape(s *metrics.Sink) {
	for _, state := range []string{"joining", "ready", "degraded", "draining", "fenced", "left"} {
		s.Flag("state", "1 for the state that this director is in.", st.State == state, "state", state)
	}
	s.Gauge("build_info", "Always 1; the labels name this saru.", 1, "version", st.Version, "goversion", runtime.Version(), "node", st.Node)
	st.writeVerdictMetrics(s)
	s.Flag("frozen", "1 while planned moves are stopped.", st.PlannedMovesFrozen)
	s.Flag("master", "1 if this director is the master.", st.Master == st.Node)
	s.Gauge("epoch", "The assignment's epoch; it only grows.", float64(st.Epoch))
	s.Gauge("members_heard", "Directors heard, this one included.", float64(st.Quorum.VotersHeard))
	s.Gauge("share_buckets", "Buckets open here.", float64(st.Share.OpenBuckets))
	s.Gauge("share_buckets_all", "Total number of buckets in the share.", float64(st.Share.TotalBuckets))
	s.Gauge("kept_connections", "Local connections that this director keeps although their buckets have moved.", float64(st.Share.KeptConns))
	s.Gauge("lease_seconds", "Length of the lease.", st.Share.LeaseMS/1000)
	s.Gauge("lease_left_seconds", "Time until the lease expires unless it is renewed.", st.Share.LeaseLeftMS/1000)
	s.Counter("accepted_packets_total", "Packets accepted by this director.", st.Filter.AcceptedPackets)
	s.Counter("dropped_packets_total", "Packets dropped: owned by another director, received without a lease, invalid or over a limit.", st.Filter.DroppedPackets)
	s.Counter("lapsed_packets_total", "Packets dropped because the lease had expired.", st.Filter.PacketsDroppedWithoutLease)
	s.Counter("own_mac_packets_total", "Packets for a virtual IP sent to the interface's MAC instead of the shared MAC.", st.Filter.PacketsToOwnMAC)
	s.Counter("leaked_packets_total", "Real servers' replies dropped under LVS-NAT because they match no connection.", st.Filter.UnmatchedNATRepliesDropped)
	s.Counter("silenced_packets_total", "Packets of unknown connections dropped without a reset.", st.Filter.PacketsDroppedWithoutReset)
	s.Counter("forwarded_packets_total", "Packets forwarded to the owner of their bucket.", st.Filter.ForwardedPackets)
	s.Counter("queue_overrun_packets_total", "Packets dropped because the nfqueue queues were full.", st.Filter.QueueOverrunPackets)
	s.Counter("queue_flushed_packets_total", "Queued packets that the kernel dropped because a netfilter hook was removed.", st.Filter.QueueFlushedPackets)
	s.Counter("excess_fragment_packets_total", "Fragments dropped beyond share.fragments.", st.Filter.RateLimitedFragments)
	s.Counter("flooded_bytes_total", "Bytes to the shared MAC seen by the filter; about the same on every director.", st.Filter.FloodedBytes)
	s.Gauge("lan_troubles", "Current warnings, about the LAN or otherwise; 'saru status' lists them.", float64(len(st.LANFaults)))
	s.Counter("stranger_claims_total", "Address conflicts: claims of a virtual IP by other hosts.", st.AddressConflictCount)
	s.Counter("filter_resets_total", "Times that saru replaced its nftables table or BPF program after another program changed it.", st.Filter.TimesReplaced)
	s.Gauge("worst_tick_seconds", "Longest delay of a heartbeat tick since the start.", st.Engine.MaxTickDelayMS/1000)
	s.Counter("stand_in_turns_total", "Protocol turns run by a backup thread while the engine's thread was blocked.", st.Engine.BackupThreadTurns)
	s.Counter("requests_refused_total", "Requests at the gossip port that were refused: without the key, not allowed, or too many.", st.RemoteRequestsRefused)
	s.Gauge("notify_faults", "Programs of [notify] whose last run failed.", float64(len(st.Notify.Faults)))
	for outcome, n := range st.Notify.RunCountByOutcome {
		s.Counter("notify_total", "Runs of the programs of [notify], by outcome.", n, "outcome", outcome)
	}
	st.writeTrackerMetrics(s)
	st.writeRouteMetrics(s)
	st.writeMemberMetrics(s)
	st.writeRoleMetrics(s)
	st.writeProbeMetrics(s)
	st.writeGuardMetrics(s)
	st.writeSpreadMetrics(s)
	st.writeFastPathMetrics(s)
	for outcome, n := range st.HandshakeCountByOutcome {
		s.Counter("sampled_handshakes_total", "Sampled TCP handshakes of this director's clients, by outcome.", n, "outcome", outcome)
	}
	for outcome, n := range st.ProbeCountByOutcome {
		s.Counter("probes_total", "Probes sent through other directors, by outcome.", n, "outcome", outcome)
	}
	for limit, n := range st.HitCountByLimit {
		s.Counter("limited_total", "Times that unauthenticated traffic hit a limit.", n, "limit", limit)
	}
	for _, p := range st.HeartbeatPaths {
		s.Counter("path_sent_total", "Messages sent, by path.", p.MessagesSent, "path", p.Name)
		s.Counter("path_received_total", "Messages received, by path.", p.MessagesReceived, "path", p.Name)
		s.Counter("path_refused_total", "Messages rejected as unauthenticated, replayed or malformed, by path.", p.MessagesRefused, "path", p.Name)
	}
	stats := reflect.ValueOf(st.ProtocolStats)
	for i := range stats.NumField() {
		s.Counter("protocol_total", "Membership protocol events, by type.", stats.Field(i).Uint(), "event", stats.Type().Field(i).Name)
	}
}

// writeVerdictMetrics adds the verdict, with a series for each kind of problem and director.
func (st *Status) writeVerdictMetrics(s *metrics.Sink) {
	v := st.ClusterVerdict()
	s.Gauge("health", "The status of 'saru health': 0 healthy, 1 degraded, 2 clients are not served.", float64(v.Level))
	s.Gauge("directors_expected", "Directors that are configured or were heard, including missing ones.", float64(v.ExpectedDirectors))
	s.Gauge("directors_serving", "Directors that have clients.", float64(v.ServingDirectors))
	type series struct{ kind, director string }
	isWritten := map[series]bool{}
	// The worst problems come first, so a series gets the worst level among its problems.
	for _, p := range v.Problems {
		directors := p.Directors
		if len(directors) == 0 {
			directors = []string{""}
		}
		for _, director := range directors {
			if key := (series{p.Kind, director}); !isWritten[key] {
				isWritten[key] = true
				s.Gauge("problem", "A problem that 'saru status' lists: 1 if it degrades the cluster, 2 if clients are not served.",
					float64(p.Level), "kind", p.Kind, "director", director)
			}
		}
	}
}

// writeMemberMetrics adds a series for each member and share. A member that was stopped
// cleanly has none.
func (st *Status) writeMemberMetrics(s *metrics.Sink) {
	for _, share := range st.allShares() {
		for _, m := range share.Members {
			if m.State == "left" {
				continue
			}
			labels := []string{"member", m.Name, "share", strconv.Itoa(share.Share.ID)}
			s.Flag("member_up", "1 if the member's heartbeats are heard and accepted.", m.State != "unreachable" && m.State != "unheard" && m.State != "foreign", labels...)
			s.Gauge("member_buckets", "Buckets that the member has open.", float64(m.OpenBuckets), labels...)
			s.Gauge("member_weight", "The member's weight.", float64(m.Weight), labels...)
		}
	}
}

// writeProbeMetrics adds the metrics of each director and share.
func (st *Status) writeProbeMetrics(s *metrics.Sink) {
	for _, share := range st.allShares() {
		for _, m := range share.Members {
			c, labels := &m.ProbeStatus, []string{"director", m.Name, "share", strconv.Itoa(share.Share.ID)}
			if c.Result == "" {
				// The member is a witness, or is not heard.
				continue
			}
			s.Flag("clients_fail", "1 if probes fail through a director and succeed through others.", c.IsAtFault || c.HasFailedAsOwner, labels...)
			s.Counter("clients_faults_total", "Times that probes found a director at fault.", c.FailureCount, labels...)
			s.Gauge("clients_since_timestamp_seconds", "Time when the result of probes through a director last changed.",
				float64(c.ResultChangedAt.Unix()), append(labels, "view", c.Result, "from", strings.Join(c.ProbingDirectors, ","))...)
		}
	}
}
