package api

import (
	"fmt"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/saru/fault"
	"saru/internal/saru/verdict"
	"saru/internal/seal"
	"saru/membership"
)

// A Status is the answer to GET /status, which 'saru status --json' prints. Shares summarizes
// all shares; the other fields describe the process and the share whose socket was asked.
type Status struct {
	// Verdict is the state of the whole cluster. Releases before 0.3 do not send it, so read it
	// with ClusterVerdict.
	Verdict *verdict.Verdict `json:"verdict,omitempty"`

	Cluster     string `json:"cluster"`
	Node        string `json:"node"`
	Role        string `json:"role"`
	State       string `json:"state"`
	StateReason string `json:"why,omitempty"`
	Master      string `json:"master"`
	// Epoch is the assignment's term << 32 | counter. It only grows.
	Epoch              uint64         `json:"epoch"`
	PlannedMovesFrozen bool           `json:"frozen"`
	Quorum             QuorumStatus   `json:"quorum"`
	Members            []MemberStatus `json:"members"`
	Share              ShareStatus    `json:"share"`
	// Shares summarizes all shares, beginning with this one.
	Shares         []ShareSummary        `json:"shares"`
	Filter         FilterStatus          `json:"filter"`
	SyncdStatus    string                `json:"syncd"`
	HeartbeatPaths []HeartbeatPathStatus `json:"paths"`
	Engine         EngineStatus          `json:"engine"`
	// AddressConflicts lists other hosts that claim a virtual address.
	AddressConflicts []AddressConflict `json:"strangers"`
	// RejectedPeers lists the senders whose heartbeats arrive and are rejected.
	RejectedPeers []fault.RejectedPeer `json:"foreigners"`
	// AddressConflictCount counts the ARP and neighbour messages in which other hosts claimed
	// a virtual address.
	AddressConflictCount uint64 `json:"stranger_claims"`
	// LANFaults lists this director's warnings. Despite the name, not all are about the LAN.
	LANFaults []string `json:"lan"`
	// RecentEvents holds the last few events of 'saru events'.
	RecentEvents []eventlog.Event `json:"changes"`
	Version      string           `json:"version"`
	// ReloadError is the error of the last reload, if it was refused.
	ReloadError string `json:"reload_refused,omitempty"`
	// FileError says why the next start would refuse the files on disk.
	FileError string `json:"file_invalid,omitempty"`
	// Keys describes the keys in force. It is nil without a key file, and before release 0.3.
	Keys *seal.Fingerprints `json:"keys,omitempty"`
	// RestartKeys names the reloaded changes that need a restart of saru.
	RestartKeys []string `json:"needs_restart,omitempty"`
	// MetricsListenError is the reason why the metrics are not served yet.
	MetricsListenError string `json:"metrics_why,omitempty"`

	BucketOverlap *BucketOverlapStatus `json:"overlap,omitempty"`

	// HitCountByLimit counts how often unauthenticated traffic hit each limit.
	HitCountByLimit map[string]uint64 `json:"limited"`
	// HandshakeCountByOutcome counts the sampled handshakes of this director's clients.
	HandshakeCountByOutcome map[string]uint64 `json:"handshakes,omitempty"`
	// ProbeCountByOutcome counts the probes that were sent, by outcome.
	ProbeCountByOutcome map[string]uint64 `json:"probes"`

	// Daemons describes this director's syncd and checkd.
	Daemons DaemonsStatus `json:"daemons,omitzero"`
	// IPVSConnections counts the connections that IPVS has scheduled on this director, for all
	// shares. It is nil without IPVS.
	IPVSConnections *uint64 `json:"ipvs_connections,omitempty"`
	// OpenConns counts the established TCP connections that this director serves. It is nil unless the
	// query has the parameter "connections". It is also nil if several directors share IPVS without syncd.
	OpenConns *int `json:"open_connections,omitempty"`
	// FindsInterfaces means that the daemon reads "auto" and networks in place of interfaces' names,
	// as it does from 0.4.0 on.
	FindsInterfaces bool `json:"finds_interfaces,omitempty"`

	// Trackers lists this director's trackers, of all shares.
	Trackers []TrackerStatus `json:"trackers,omitempty"`

	Notify NotifyStatus `json:"notify,omitzero"`
	// RemoteRequestsRefused counts the requests that were refused at the gossip port.
	RemoteRequestsRefused uint64 `json:"requests_refused"`

	ProtocolStats membership.Stats `json:"protocol"`
}

// StateWaiting is the state of a share that cannot start yet.
const StateWaiting = "waiting"

// StateUnknown is the state of a further share that does not answer.
const StateUnknown = "unknown"

// SyncdGoneMessage is Status.SyncdStatus after syncd has stopped answering.
const SyncdGoneMessage = "no syncd answers any more: connections are not mirrored"

// SyncdSyncedMessage is Status.SyncdStatus while syncd has all connections.
const SyncdSyncedMessage = "synced"

// QuorumStatus counts the voters that are heard, this one included, and those that are needed.
type QuorumStatus struct {
	Policy       string `json:"policy"`
	VotersHeard  int    `json:"have"`
	VotersNeeded int    `json:"need"`
}

// MemberStatus is one director as this one sees it.
type MemberStatus struct {
	Name             string  `json:"name"`
	Addr             string  `json:"addr"`
	Role             string  `json:"role"`
	State            string  `json:"state"`
	StateReason      string  `json:"why,omitempty"`
	Weight           int     `json:"weight"`
	OpenBuckets      int     `json:"buckets"`
	SinceLastHeardMS float64 `json:"silent_ms"`
	Version          string  `json:"version,omitempty"`
	// MakesNoReports is true for a member of a release before 0.3, which expects no other node.
	MakesNoReports bool `json:"no_reports,omitempty"`
	// KeptConns counts the connections that a draining member still serves.
	KeptConns int `json:"kept_connections,omitempty"`
	// HasPoorLink is true if the member finds that its own link loses or delays packets.
	HasPoorLink bool `json:"poor_link,omitempty"`
	// Primary is "primary", "standby", "second" or "waiting" if the share has a tracker with primary = true.
	Primary string `json:"primary,omitempty"`

	// Route is set in mode routed, once the member's report has arrived.
	Route *verdict.Route `json:"route,omitempty"`

	// ProbeStatus shows whether clients are answered through the member.
	ProbeStatus ProbeStatus `json:"clients"`
}

// ShareStatus describes one share as this director sees it: its configuration, its buckets and
// its lease.
type ShareStatus struct {
	ID            int      `json:"id"`
	VIPs          []string `json:"addresses"`
	Interface     string   `json:"interface,omitempty"`
	MAC           string   `json:"mac,omitempty"`
	Mode          string   `json:"mode"`
	TrafficTarget string   `json:"target"`
	HashedField   string   `json:"sense"`

	// RoleAgeMS is for how long this director has been active or standing by, in its present state.
	RoleAgeMS float64 `json:"role_age_ms,omitempty"`
	// Moves counts how often the set of active directors has changed since this one's start.
	// Failovers counts those moves that a failure caused.
	Moves     uint64 `json:"moves"`
	Failovers uint64 `json:"failovers"`
	// FastPath is nil unless share.fast_path is on.
	FastPath *FastPathStatus `json:"fast_path,omitempty"`
	// VIPsByInterface is set if the share has addresses on another interface than Interface.
	VIPsByInterface map[string][]string `json:"addresses_by_interface,omitempty"`
	// OnlyElects is true if the share has no address, and only elects an owner.
	OnlyElects bool `json:"only_elects,omitempty"`

	// Owner is the director that serves the share. It and the next three fields are set in
	// mode single only.
	Owner string `json:"owner,omitempty"`
	// PinnedOwner is the director that the operator chose with 'saru move'. It overrides
	// PreferredOwners.
	PinnedOwner     string   `json:"pinned,omitempty"`
	PreferredOwners []string `json:"prefer,omitempty"`
	Failback        *bool    `json:"failback,omitempty"`
	// Priorities has each director's priority with its weights, by name, while all directors have one.
	Priorities map[string]int `json:"priorities,omitempty"`
	// DelayedFailback is the director that gets the share when its share.failback_delay is over.
	// Only that director knows FailbackDelayLeftMS.
	DelayedFailback     string  `json:"failback_waiting,omitempty"`
	FailbackDelayLeftMS float64 `json:"failback_left_ms,omitempty"`

	// Route is set in mode routed, on a director whose share runs.
	Route *RouteStatus `json:"route,omitempty"`

	// Spread is set in mode spread, on a director whose share runs.
	Spread *SpreadStatus `json:"spread,omitempty"`

	// Services lists the IPVS services whose packets are mapped to buckets differently from
	// the share's default, such as persistent ones.
	Services []ServiceStatus `json:"services"`
	// DivisionBlockedReason explains why the mapping of packets to buckets cannot be changed
	// as the services in IPVS require.
	DivisionBlockedReason string `json:"services_why,omitempty"`
	// IsDivisionChanging is true while the directors switch to another mapping of packets to
	// buckets.
	IsDivisionChanging bool `json:"changing,omitempty"`

	// TotalBuckets counts all buckets of the share, OpenBuckets those that this director
	// serves now, and AssignedBuckets those that the master has assigned to it.
	TotalBuckets       int     `json:"buckets_total"`
	OpenBuckets        int     `json:"buckets"`
	AssignedBuckets    int     `json:"assigned"`
	OpenBucketFraction float64 `json:"fraction"`
	LeaseMS            float64 `json:"lease_ms"`
	LeaseLeftMS        float64 `json:"lease_left_ms"`

	// KeptBuckets counts the buckets that have gone to other directors, and in which this one
	// keeps its local connections. KeptConns counts those connections, and KeptLeftMS is the time
	// until timing.keep_connections ends the last of them, or 0 while no limit applies.
	KeptBuckets int     `json:"kept_buckets"`
	KeptConns   int     `json:"kept_connections"`
	KeptLeftMS  float64 `json:"kept_left_ms"`
}

// ServiceStatus describes a service whose division differs from the share's default.
type ServiceStatus struct {
	Service        string `json:"service"`
	HashedField    string `json:"sense"`
	DivisionReason string `json:"why"`
}

// FilterStatus holds the filter's packet counters.
type FilterStatus struct {
	// Backend is the backend in use. It is "auto" only while the share waits to start.
	Backend string `json:"backend"`
	// BackendReason says why share.backend = "auto" took Backend. It is empty with other values.
	BackendReason   string `json:"backend_why,omitempty"`
	XDP             bool   `json:"xdp,omitempty"`
	AcceptedPackets uint64 `json:"accepted_packets"`
	// DroppedPackets counts packets that belong to other directors, came without a lease, were
	// invalid or exceeded a limit.
	DroppedPackets             uint64 `json:"dropped_packets"`
	PacketsDroppedWithoutLease uint64 `json:"lapsed_packets"`
	PacketsToOwnMAC            uint64 `json:"own_mac_packets"`
	LastSenderToOwnMAC         string `json:"own_mac_sender,omitempty"`
	PacketsDroppedWithoutReset uint64 `json:"silenced_packets"`
	// UnmatchedNATRepliesDropped counts real servers' replies under LVS-NAT that were dropped
	// because they match no connection.
	UnmatchedNATRepliesDropped uint64 `json:"leaked_packets"`
	BucketsSuppressingResets   int    `json:"settling_buckets"`
	// QueuedPackets is the number of packets in the queues of backend nfqueue.
	QueuedPackets uint64 `json:"queue_waiting_packets"`
	// FloodedBytes counts all traffic to the shared MAC that the filter has seen.
	FloodedBytes uint64 `json:"flooded_bytes"`
	// ForwardedPackets counts the packets that were passed on to the director of their bucket.
	ForwardedPackets uint64 `json:"forwarded_packets"`
	// BypassingPackets counts the short packets that were dropped because DNAT or another interface
	// led them past the forwarding.
	BypassingPackets uint64 `json:"bypassing_packets,omitempty"`
	// ForwardedFragments counts the copies of fragments that were forwarded.
	ForwardedFragments uint64 `json:"forwarded_fragments"`
	// QueueOverrunPackets counts the packets that were dropped because the queues were full.
	QueueOverrunPackets uint64 `json:"queue_overrun_packets"`
	// QueueFlushedPackets counts the packets that were dropped when the kernel emptied the queues.
	QueueFlushedPackets uint64 `json:"queue_flushed_packets"`
	// RateLimitedFragments counts the fragments that were dropped by the limit share.fragments.
	RateLimitedFragments uint64 `json:"excess_fragment_packets"`
	IsIntact             bool   `json:"intact"`
	TimesReplaced        uint64 `json:"resets"`
	ReadError            string `json:"why,omitempty"`
}

// HeartbeatPathStatus counts the messages on one of the paths that heartbeats take.
type HeartbeatPathStatus struct {
	Name             string `json:"name"`
	MessagesSent     uint64 `json:"sent"`
	SendFailures     uint64 `json:"unsent"`
	MessagesReceived uint64 `json:"received"`
	MessagesRefused  uint64 `json:"refused"`
}

// EngineStatus shows how punctual the engine is, and counts its errors.
type EngineStatus struct {
	LastHeartbeatNumber uint64  `json:"heartbeat"`
	MaxTickDelayMS      float64 `json:"worst_tick_ms"`
	// BackupThreadTurns counts the turns that a backup thread ran while the engine's thread was
	// blocked.
	BackupThreadTurns       uint64            `json:"stand_in_turns"`
	HasRealtimePriority     bool              `json:"realtime"`
	LeaseArmErrors          uint64            `json:"arm_errors"`
	LeaseConfirmErrors      uint64            `json:"confirm_errors"`
	DroppedMessagesByReason map[string]uint64 `json:"drops"`
}

// A ShareSummary is the part of a Status that is shown for every share of a process.
type ShareSummary struct {
	State         string               `json:"state"`
	StateReason   string               `json:"why,omitempty"`
	Master        string               `json:"master"`
	Epoch         uint64               `json:"epoch"`
	Share         ShareStatus          `json:"share"`
	Filter        FilterStatus         `json:"filter"`
	Members       []MemberStatus       `json:"members"`
	BucketOverlap *BucketOverlapStatus `json:"overlap,omitempty"`
	Daemons       DaemonsStatus        `json:"daemons,omitzero"`
	RestartKeys   []string             `json:"needs_restart,omitempty"`
}

// ShareSummary returns the part of st that belongs to its own share.
func (st *Status) ShareSummary() ShareSummary {
	return ShareSummary{st.State, st.StateReason, st.Master, st.Epoch, st.Share, st.Filter, st.Members, st.BucketOverlap, st.Daemons, st.RestartKeys}
}

// allShares returns the summaries of all shares. It includes st's own share even if st.Shares
// is empty.
func (st *Status) allShares() []ShareSummary {
	return append([]ShareSummary{st.ShareSummary()}, st.Shares[min(1, len(st.Shares)):]...)
}

// CountOpenBuckets returns the number of buckets of st's own share that the members have open.
func (st *Status) CountOpenBuckets() int { return countOpenBuckets(st.Members) }

func countOpenBuckets(members []MemberStatus) (n int) {
	for i := range members {
		n += members[i].OpenBuckets
	}
	return n
}

// An AddressConflict is a host that claims a virtual address.
type AddressConflict = fault.AddressConflict

// A SetWeightRequest is the body of POST /weight.
type SetWeightRequest struct {
	Weight int `json:"weight"`
}

// Milliseconds converts d for a JSON field, to one decimal.
func Milliseconds(d time.Duration) float64 { return float64(d.Round(100*time.Microsecond)) / 1e6 }

// ProbeStatus shows whether clients are answered through a director, according to its peers'
// probes.
type ProbeStatus struct {
	// Result is the probes' result, such as "answered", "reached", "not answered" or "refused".
	Result string `json:"view"`
	// ResultChangedAt is when Result last changed.
	ResultChangedAt time.Time `json:"since"`
	// ProbingDirectors names the directors whose probes have this result.
	ProbingDirectors []string `json:"by"`
	// IsAtFault is true if clients get no answer through this director, but do through others.
	IsAtFault bool `json:"fails"`
	// IsUnconfirmed is true if the failure is an earlier one, which the newest probes do not confirm.
	// IsAnsweredAgain is true if they are even answered. Both are for the verdict only.
	IsUnconfirmed   bool `json:"-"`
	IsAnsweredAgain bool `json:"-"`
	// IsPortClosed is true if the probes go to a closed port. It is for the verdict only.
	IsPortClosed bool `json:"-"`
	// HasIdleClients is true if clients are connected, and none is seen to fail. It is for the verdict only.
	HasIdleClients bool `json:"-"`
	// HasFailedAsOwner is true in mode single while a director stays out whose last probes failed,
	// once another was answered. It is for the metrics only, since it may outlast a failback.
	HasFailedAsOwner bool `json:"failed_as_owner,omitempty"`
	// FailureCount counts the failures that IsAtFault or HasFailedAsOwner showed while the
	// director's heartbeats arrived.
	FailureCount uint64 `json:"faults"`
	// FailingRoute is the route of the failing probes, such as "IPv6 through the router".
	FailingRoute string `json:"way,omitempty"`
	// LikelyCause is the likeliest of PossibleCauses, and Remedy what to do. They are set only if
	// probes do not even get as far as the servers.
	LikelyCause string `json:"likely_cause,omitempty"`
	Remedy      string `json:"remedy,omitempty"`
	// PossibleCauses lists possible causes of the failure.
	PossibleCauses []string `json:"causes,omitempty"`
}

// BucketOverlapStatus names directors that have had the same buckets open for longer than two
// leases. Quorum lan cannot prevent an overlap between directors that do not hear each other.
type BucketOverlapStatus struct {
	OverlappingBuckets int      `json:"buckets"`
	Directors          []string `json:"directors"`
}

// NotifyStatus is the state of the programs of [notify].
type NotifyStatus struct {
	// RunCountByOutcome counts the programs' runs as "succeeded", "failed" or "dropped".
	RunCountByOutcome map[string]uint64 `json:"outcomes"`
	// Faults describes each program whose last run failed.
	Faults []string `json:"faults,omitempty"`
}

// AddFaults adds the faults of another share.
func (n *NotifyStatus) AddFaults(share int, other NotifyStatus) {
	for _, fault := range other.Faults {
		n.Faults = append(n.Faults, fmt.Sprintf("share %d: %s", share, fault))
	}
}

// NewBucketOverlapStatus converts an overlap for the status. It returns nil if no bucket overlaps.
func NewBucketOverlapStatus(o membership.Overlap) *BucketOverlapStatus {
	if o.Buckets.Empty() {
		return nil
	}
	return &BucketOverlapStatus{o.Buckets.Len(), o.Directors}
}

// A MoveRequest is the body of POST /move.
type MoveRequest struct {
	ShareID    int    `json:"share"`
	ToDirector string `json:"director"`
}

// A ForgetRequest is the body of POST /forget. It names a missing node by either field, or both.
type ForgetRequest struct {
	Name string `json:"name"`
	Addr string `json:"addr"`
}
