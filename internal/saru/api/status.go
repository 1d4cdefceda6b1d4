package api

import (
	"fmt"
	"time"

	"saru/internal/eventlog"
	"saru/membership"
)

// A Status is the answer to GET /status, which 'saru status --json' prints. Shares summarizes
// all shares; the other fields describe the process and the share whose socket was asked.
type Status struct {
	Cluster string `json:"cluster"`
	Node    string `json:"node"`
	Role    string `json:"role"`
	State   string `json:"state"`
	Why     string `json:"why,omitempty"`
	Master  string `json:"master"`
	// Epoch is the assignment's term << 32 | counter. It only grows.
	Epoch   uint64         `json:"epoch"`
	Frozen  bool           `json:"frozen"`
	Quorum  QuorumStatus   `json:"quorum"`
	Members []MemberStatus `json:"members"`
	Share   ShareStatus    `json:"share"`
	// Shares summarizes all shares, beginning with this one.
	Shares []ShareSummary `json:"shares"`
	Filter FilterStatus   `json:"filter"`
	Syncd  string         `json:"syncd"`
	Paths  []PathStatus   `json:"paths"`
	Engine EngineStatus   `json:"engine"`
	// Strangers lists other hosts that claim a virtual address.
	Strangers []AddressConflict `json:"strangers"`
	// Foreigners lists the senders whose heartbeats arrive and are rejected.
	Foreigners     []RejectedPeer `json:"foreigners"`
	StrangerClaims uint64         `json:"stranger_claims"`
	// LAN lists the LAN's faults, as this director sees them.
	LAN []string `json:"lan"`
	// Changes holds the last few events of 'saru events'.
	Changes []eventlog.Event `json:"changes"`
	Version string           `json:"version"`
	// ReloadRefused is the error of the last reload, if it was refused.
	ReloadRefused string `json:"reload_refused,omitempty"`
	// MetricsWhy is the reason why the metrics are not served yet.
	MetricsWhy string `json:"metrics_why,omitempty"`

	Overlap *OverlapStatus `json:"overlap,omitempty"`

	// Limited counts how often unauthenticated traffic hit each limit.
	Limited map[string]uint64 `json:"limited"`
	// Probes counts the probes that were sent, by outcome.
	Probes map[string]uint64 `json:"probes"`

	Notify NotifyStatus `json:"notify,omitzero"`
	// RequestsRefused counts the requests that were refused at the gossip port.
	RequestsRefused uint64 `json:"requests_refused"`

	Protocol membership.Stats `json:"protocol"`
}

// StateWaiting is the state of a share that cannot start yet.
const StateWaiting = "waiting"

// SyncdGone is Status.Syncd after syncd has stopped answering.
const SyncdGone = "no syncd answers any more: connections are not mirrored"

// QuorumStatus counts the voters that are heard, this one included, and those that are needed.
type QuorumStatus struct {
	Policy string `json:"policy"`
	Have   int    `json:"have"`
	Need   int    `json:"need"`
}

// MemberStatus is one director as this one sees it.
type MemberStatus struct {
	Name     string  `json:"name"`
	Addr     string  `json:"addr"`
	Role     string  `json:"role"`
	State    string  `json:"state"`
	Why      string  `json:"why,omitempty"`
	Weight   int     `json:"weight"`
	Buckets  int     `json:"buckets"`
	SilentMS float64 `json:"silent_ms"`
	Version  string  `json:"version,omitempty"`

	// Clients shows whether clients are answered through the member.
	Clients ClientsStatus `json:"clients"`
}

// ShareStatus is this director's share.
type ShareStatus struct {
	ID        int      `json:"id"`
	Addresses []string `json:"addresses"`
	Interface string   `json:"interface,omitempty"`
	MAC       string   `json:"mac,omitempty"`
	Mode      string   `json:"mode"`
	Target    string   `json:"target"`
	Sense     string   `json:"sense"`

	// Owner is the director that serves the share. It and the next three fields are set in
	// mode single only.
	Owner string `json:"owner,omitempty"`
	// Pinned is the director that the operator chose, which overrides Prefer.
	Pinned   string   `json:"pinned,omitempty"`
	Prefer   []string `json:"prefer,omitempty"`
	Failback *bool    `json:"failback,omitempty"`

	Using string `json:"using,omitempty"`
	// UsingWhy is the reason why mode auto does not flood.
	UsingWhy string `json:"using_why,omitempty"`

	// Services lists the services that have a division of their own.
	Services []ServiceStatus `json:"services"`
	// ServicesWhy is the reason why the division does not follow IPVS.
	ServicesWhy string `json:"services_why,omitempty"`
	// Changing is true until a change of division has ended.
	Changing bool `json:"changing,omitempty"`

	// Total counts all buckets, Buckets those open here, and Assigned those assigned to this
	// director.
	Total       int     `json:"buckets_total"`
	Buckets     int     `json:"buckets"`
	Assigned    int     `json:"assigned"`
	Fraction    float64 `json:"fraction"`
	LeaseMS     float64 `json:"lease_ms"`
	LeaseLeftMS float64 `json:"lease_left_ms"`
}

// ServiceStatus describes a service whose division differs from the share's default.
type ServiceStatus struct {
	Service string `json:"service"`
	Sense   string `json:"sense"`
	Why     string `json:"why"`
}

// FilterStatus holds the filter's packet counters.
type FilterStatus struct {
	Backend  string `json:"backend"`
	XDP      bool   `json:"xdp,omitempty"`
	Accepted uint64 `json:"accepted_packets"`
	// Dropped counts packets that belong to other directors, came without a lease, were
	// invalid or exceeded a limit.
	Dropped   uint64 `json:"dropped_packets"`
	Lapsed    uint64 `json:"lapsed_packets"`
	Own       uint64 `json:"own_mac_packets"`
	OwnSender string `json:"own_mac_sender,omitempty"`
	Silenced  uint64 `json:"silenced_packets"`
	// Leaks counts real servers' replies under LVS-NAT that were dropped because they match no
	// connection.
	Leaks    uint64 `json:"leaked_packets"`
	Settling int    `json:"settling_buckets"`
	// Waiting is the number of packets in the queues of backend nfqueue.
	Waiting uint64 `json:"queue_waiting_packets"`
	// Bytes counts all traffic to the shared MAC that the filter has seen.
	Bytes uint64 `json:"flooded_bytes"`
	// Forwarded counts the packets that were passed on to the director of their bucket.
	Forwarded uint64 `json:"forwarded_packets"`
	// Copied counts the copies of fragments that were forwarded.
	Copied uint64 `json:"forwarded_fragments"`
	// Overruns counts the packets that were dropped because the queues were full.
	Overruns uint64 `json:"queue_overrun_packets"`
	// Flushed counts the packets that were dropped when the kernel emptied the queues.
	Flushed uint64 `json:"queue_flushed_packets"`
	// Excess counts the fragments that were dropped by the limit share.fragments.
	Excess uint64 `json:"excess_fragment_packets"`
	Intact bool   `json:"intact"`
	Resets uint64 `json:"resets"`
	Why    string `json:"why,omitempty"`
}

// PathStatus counts the messages on one of the paths that heartbeats take.
type PathStatus struct {
	Name     string `json:"name"`
	Sent     uint64 `json:"sent"`
	Unsent   uint64 `json:"unsent"`
	Received uint64 `json:"received"`
	Refused  uint64 `json:"refused"`
}

// EngineStatus shows how punctual the engine is, and counts its errors.
type EngineStatus struct {
	Heartbeat   uint64  `json:"heartbeat"`
	WorstTickMS float64 `json:"worst_tick_ms"`
	// StandInTurns counts the turns that a backup thread ran while the engine's thread was
	// blocked.
	StandInTurns  uint64            `json:"stand_in_turns"`
	Realtime      bool              `json:"realtime"`
	ArmErrors     uint64            `json:"arm_errors"`
	ConfirmErrors uint64            `json:"confirm_errors"`
	Drops         map[string]uint64 `json:"drops"`
}

// A ShareSummary is the part of a Status that is shown for every share of a process.
type ShareSummary struct {
	State   string         `json:"state"`
	Why     string         `json:"why,omitempty"`
	Master  string         `json:"master"`
	Epoch   uint64         `json:"epoch"`
	Share   ShareStatus    `json:"share"`
	Filter  FilterStatus   `json:"filter"`
	Members []MemberStatus `json:"members"`
	Overlap *OverlapStatus `json:"overlap,omitempty"`
}

// ShareSummary returns the part of st that belongs to its own share.
func (st *Status) ShareSummary() ShareSummary {
	return ShareSummary{st.State, st.Why, st.Master, st.Epoch, st.Share, st.Filter, st.Members, st.Overlap}
}

// allShares returns the summaries of all shares. It includes st's own share even if st.Shares
// is empty.
func (st *Status) allShares() []ShareSummary {
	return append([]ShareSummary{st.ShareSummary()}, st.Shares[min(1, len(st.Shares)):]...)
}

// openBuckets returns the number of buckets that the members have open.
func (st *Status) openBuckets() (n int) {
	for i := range st.Members {
		n += st.Members[i].Buckets
	}
	return n
}

// countDirectors returns how many directors serve, and how many there are.
func (st *Status) countDirectors() (serving, all int) {
	for i := range st.Members {
		m := &st.Members[i]
		if m.Buckets > 0 {
			serving++
		}
		if m.Role != "witness" && m.State != "left" {
			all++
		}
	}
	return serving, all
}

// An AddressConflict is a host that claims a virtual address, such as an old keepalived or a
// misconfigured server.
type AddressConflict struct {
	Addr string    `json:"addr"`
	MAC  string    `json:"mac"`
	Last time.Time `json:"last"`

	// Director is set if the MAC belongs to a director of this cluster.
	Director string `json:"director,omitempty"`
}

// Text describes the conflict and its remedy.
func (s AddressConflict) Text() string {
	if s.Director != "" {
		return fmt.Sprintf("%s answers for %s with its own MAC %s: remove the address from its interface", s.Director, s.Addr, s.MAC)
	}
	return fmt.Sprintf("%s claims %s but is not a director of this cluster: remove the address from that host", s.MAC, s.Addr)
}

// A RejectedPeer is a sender whose heartbeats are rejected.
type RejectedPeer struct {
	// From is the sender's IP address, or its MAC if only Ethernet frames arrive.
	From string  `json:"from"`
	Name string  `json:"name,omitempty"`
	Why  string  `json:"why"`
	AgoS float64 `json:"ago_s"`
}

// Text names the sender, the reason for the rejection and the remedy.
func (f *RejectedPeer) Text() string {
	who := f.From
	if f.Name != "" {
		who = f.Name + " at " + f.From
	}
	return who + " " + f.Why
}

// A Weight is the body of POST /weight.
type Weight struct {
	Weight int `json:"weight"`
}

// Milliseconds converts d for a JSON field, to one decimal.
func Milliseconds(d time.Duration) float64 { return float64(d.Round(100*time.Microsecond)) / 1e6 }

// ClientsStatus shows whether clients are answered through a director, according to its peers'
// probes.
type ClientsStatus struct {
	// View is the probes' result, such as "answered", "reached", "not answered" or "refused".
	View string `json:"view"`
	// Since is the time when View took its present value.
	Since time.Time `json:"since"`
	// By names the directors whose probes have this result.
	By []string `json:"by"`
	// Fails is true if clients get no answer through this director, but do through others.
	Fails bool `json:"fails"`
	// Faults counts how often Fails became true while the director was heard.
	Faults uint64 `json:"faults"`
	// Way is the route of the failing probes, such as "IPv6 through the router".
	Way string `json:"way,omitempty"`
	// Causes lists possible causes of the failure.
	Causes []string `json:"causes,omitempty"`
}

// OverlapStatus names directors that have had the same buckets open for longer than two
// leases. Quorum lan cannot prevent an overlap between directors that do not hear each other.
type OverlapStatus struct {
	Buckets   int      `json:"buckets"`
	Directors []string `json:"directors"`
}

// NotifyStatus is the state of the programs of [notify].
type NotifyStatus struct {
	// Outcomes counts the programs' runs as "succeeded", "failed" or "dropped".
	Outcomes map[string]uint64 `json:"outcomes"`
	// Faults describes each program whose last run failed.
	Faults []string `json:"faults,omitempty"`
}

// AddFaults adds the faults of another share.
func (n *NotifyStatus) AddFaults(share int, other NotifyStatus) {
	for _, fault := range other.Faults {
		n.Faults = append(n.Faults, fmt.Sprintf("share %d: %s", share, fault))
	}
}

// OverlapOf converts an overlap for the status. It returns nil if no bucket overlaps.
func OverlapOf(o membership.Overlap) *OverlapStatus {
	if o.Buckets.Empty() {
		return nil
	}
	return &OverlapStatus{o.Buckets.Len(), o.Directors}
}

// A Move is the body of POST /move.
type Move struct {
	Share    int    `json:"share"`
	Director string `json:"director"`
}
