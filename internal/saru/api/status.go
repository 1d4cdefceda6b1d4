package api

import (
	"fmt"
	"time"

	"saru/internal/eventlog"
	"saru/membership"
)

// A Status is what 'saru status --json' prints.
type Status struct {
	Cluster        string           `json:"cluster"`
	Node           string           `json:"node"`
	Role           string           `json:"role"`
	State          string           `json:"state"`
	Why            string           `json:"why,omitempty"`
	Master         string           `json:"master"`
	Epoch          uint64           `json:"epoch"` // term << 32 | counter: only grows
	Frozen         bool             `json:"frozen"`
	Quorum         QuorumStatus     `json:"quorum"`
	Members        []MemberStatus   `json:"members"`
	Share          ShareStatus      `json:"share"`
	Shares         []OneShare       `json:"shares"` // all of them, this one first
	Filter         FilterStatus     `json:"filter"`
	Syncd          string           `json:"syncd"`
	Paths          []PathStatus     `json:"paths"`
	Engine         EngineStatus     `json:"engine"`
	Strangers      []Stranger       `json:"strangers"`  // other hosts that claim a virtual address
	Foreigners     []Foreigner      `json:"foreigners"` // whose heartbeats come and are not acted on
	StrangerClaims uint64           `json:"stranger_claims"`
	LAN            []string         `json:"lan"`     // the LAN's faults, as seen from here
	Changes        []eventlog.Event `json:"changes"` // the last few of 'saru events'
	Version        string           `json:"version"`
	ReloadRefused  string           `json:"reload_refused,omitempty"` // why, if the last one was
	MetricsWhy     string           `json:"metrics_why,omitempty"`    // why the metrics are not served yet

	Overlap *OverlapStatus `json:"overlap,omitempty"`

	Limited map[string]uint64 `json:"limited"` // how often strangers met each limit
	Probes  map[string]uint64 `json:"probes"`  // probes sent, by outcome

	Notify          NotifyStatus `json:"notify,omitzero"`
	RequestsRefused uint64       `json:"requests_refused"` // at the gossip port

	Protocol membership.Stats `json:"protocol"`
}

// StateWaiting is the state of a share that cannot start yet.
const StateWaiting = "waiting"

// SyncdGone is Status.Syncd after syncd has stopped answering.
const SyncdGone = "no syncd answers any more: connections are not mirrored"

// QuorumStatus says how many voters are heard, this one included.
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

	Clients ClientsStatus `json:"clients"` // whether they are answered through it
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

	// In mode single.
	Owner    string   `json:"owner,omitempty"`
	Pinned   string   `json:"pinned,omitempty"` // the director that overrides Prefer
	Prefer   []string `json:"prefer,omitempty"`
	Failback *bool    `json:"failback,omitempty"`

	// In mode auto.
	Using    string `json:"using,omitempty"`     // flood or forward
	UsingWhy string `json:"using_why,omitempty"` // why not flood

	Services    []ServiceStatus `json:"services"`               // divided in a way of their own
	ServicesWhy string          `json:"services_why,omitempty"` // why the division does not follow IPVS
	Changing    bool            `json:"changing,omitempty"`     // a change of division has not ended yet

	Total       int     `json:"buckets_total"`
	Buckets     int     `json:"buckets"`
	Assigned    int     `json:"assigned"`
	Fraction    float64 `json:"fraction"`
	LeaseMS     float64 `json:"lease_ms"`
	LeaseLeftMS float64 `json:"lease_left_ms"`
}

// ServiceStatus is a service that is not divided as the share is.
type ServiceStatus struct {
	Service string `json:"service"`
	Sense   string `json:"sense"`
	Why     string `json:"why"`
}

// FilterStatus holds the filter's packet counters.
type FilterStatus struct {
	Backend   string `json:"backend"`
	XDP       bool   `json:"xdp,omitempty"`
	Accepted  uint64 `json:"accepted_packets"`
	Dropped   uint64 `json:"dropped_packets"` // other directors', without a lease, or not fit to be judged
	Lapsed    uint64 `json:"lapsed_packets"`
	Own       uint64 `json:"own_mac_packets"`
	OwnSender string `json:"own_mac_sender,omitempty"`
	Silenced  uint64 `json:"silenced_packets"`
	Leaks     uint64 `json:"leaked_packets"` // LVS-NAT: real servers' replies to nothing that is known; dropped
	Settling  int    `json:"settling_buckets"`
	Waiting   uint64 `json:"queue_waiting_packets"`   // backend nfqueue only
	Bytes     uint64 `json:"flooded_bytes"`           // all that came to the shared MAC and was judged
	Forwarded uint64 `json:"forwarded_packets"`       // mode forward only: handed to the director of their bucket
	Copied    uint64 `json:"forwarded_fragments"`     // copies of fragments
	Overruns  uint64 `json:"queue_overrun_packets"`   // dropped: more than could be judged
	Flushed   uint64 `json:"queue_flushed_packets"`   // dropped: the kernel emptied the queues
	Excess    uint64 `json:"excess_fragment_packets"` // dropped: fragments beyond share.fragments
	Intact    bool   `json:"intact"`
	Resets    uint64 `json:"resets"`
	Why       string `json:"why,omitempty"`
}

// PathStatus counts one way that heartbeats take.
type PathStatus struct {
	Name     string `json:"name"`
	Sent     uint64 `json:"sent"`
	Unsent   uint64 `json:"unsent"`
	Received uint64 `json:"received"`
	Refused  uint64 `json:"refused"`
}

// EngineStatus says how well the engine keeps its time.
type EngineStatus struct {
	Heartbeat     uint64            `json:"heartbeat"`
	WorstTickMS   float64           `json:"worst_tick_ms"`
	StandInTurns  uint64            `json:"stand_in_turns"` // done while the engine's own thread was held up
	Realtime      bool              `json:"realtime"`
	ArmErrors     uint64            `json:"arm_errors"`
	ConfirmErrors uint64            `json:"confirm_errors"`
	Drops         map[string]uint64 `json:"drops"`
}

// OneShare is the status of one of several shares.
type OneShare struct {
	State   string         `json:"state"`
	Why     string         `json:"why,omitempty"`
	Master  string         `json:"master"`
	Epoch   uint64         `json:"epoch"`
	Share   ShareStatus    `json:"share"`
	Filter  FilterStatus   `json:"filter"`
	Members []MemberStatus `json:"members"`
	Overlap *OverlapStatus `json:"overlap,omitempty"`
}

// One returns the part of st that belongs to its own share.
func (st *Status) One() OneShare {
	return OneShare{st.State, st.Why, st.Master, st.Epoch, st.Share, st.Filter, st.Members, st.Overlap}
}

// allShares returns all shares, also of a status that lists none.
func (st *Status) allShares() []OneShare {
	return append([]OneShare{st.One()}, st.Shares[min(1, len(st.Shares)):]...)
}

// open returns how many buckets have an acceptor.
func (st *Status) open() (n int) {
	for i := range st.Members {
		n += st.Members[i].Buckets
	}
	return n
}

// directors returns how many directors serve, of how many.
func (st *Status) directors() (serving, all int) {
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

// A Stranger is a host that claims a virtual address, such as an old keepalived or a
// misconfigured server.
type Stranger struct {
	Addr string    `json:"addr"`
	MAC  string    `json:"mac"`
	Last time.Time `json:"last"`

	Director string `json:"director,omitempty"` // that has this MAC, if it is one of this cluster after all
}

// Text describes the fault and its cure.
func (s Stranger) Text() string {
	if s.Director != "" {
		return fmt.Sprintf("%s answers for %s with its own MAC %s: remove the address from its interface", s.Director, s.Addr, s.MAC)
	}
	return fmt.Sprintf("%s claims %s but is not a director of this cluster: remove the address from that host", s.MAC, s.Addr)
}

// A Foreigner is a sender whose heartbeats are rejected.
type Foreigner struct {
	From string  `json:"from"` // an address, or a MAC where only frames come
	Name string  `json:"name,omitempty"`
	Why  string  `json:"why"`
	AgoS float64 `json:"ago_s"`
}

// Text names the sender, the fault and its cure.
func (f *Foreigner) Text() string {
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

// ClientsStatus says whether clients are answered through a director, as its peers' probes
// find.
type ClientsStatus struct {
	View   string    `json:"view"`             // "answered", "reached", "not answered", "refused", ...
	Since  time.Time `json:"since"`            // when that was found first
	By     []string  `json:"by"`               // the directors that find so
	Fails  bool      `json:"fails"`            // clients get nothing through it, and something through others
	Faults uint64    `json:"faults"`           // how often Fails became true while it was heard
	Way    string    `json:"way,omitempty"`    // of the probes that fail: "IPv6 through the router"
	Causes []string  `json:"causes,omitempty"` // that may explain it
}

// OverlapStatus names directors that have had the same buckets open for longer than two
// leases. Quorum lan cannot rule that out while they do not hear each other.
type OverlapStatus struct {
	Buckets   int      `json:"buckets"`
	Directors []string `json:"directors"`
}
