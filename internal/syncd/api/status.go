package api

import (
	"fmt"
	"time"

	"saru/syncproto/peer"
)

// Status is what GET /status answers and `syncd status --json` prints.
type Status struct {
	Node        string            `json:"node"`
	Synced      bool              `json:"synced"`
	Source      string            `json:"source"`             // how the kernel is read: daemon, bpf or module
	Degraded    string            `json:"degraded,omitempty"` // why mirroring does not work; saru acts on it
	Waiting     string            `json:"waiting,omitempty"`  // what the network lacks for syncd to start
	NotCovered  []string          `json:"not_covered"`        // limits of this source
	Warnings    []string          `json:"warnings,omitempty"` // for the operator
	Filter      string            `json:"filter,omitempty"`   // services that are mirrored; empty: all
	Filtered    uint64            `json:"filtered"`           // records of other services
	UptimeS     float64           `json:"uptime_s"`
	Connections ConnectionCounts  `json:"connections"`
	Peers       []peer.PeerStatus `json:"peers"`
	Kernel      KernelCounts      `json:"kernel"`
	Audit       AuditCounts       `json:"audit"`     // of the kernel's table against the mirror
	Ownership   OwnershipStatus   `json:"ownership"` // of connections
	Templates   TemplateCounts    `json:"templates"` // that directors disagreed on
	Sent        SentCounts        `json:"sent"`
	Defer       *DeferCounts      `json:"defer,omitempty"`  // null: off
	Legacy      *LegacyStatus     `json:"legacy,omitempty"` // null: off
	Records     map[string]uint64 `json:"records"`          // the peers' records, by outcome
	Drops       map[string]uint64 `json:"drops,omitempty"`  // discards, by reason
}

// ConnectionCounts says how many connections are where.
type ConnectionCounts struct {
	Mirror     int `json:"mirror"`
	Kernel     int `json:"kernel"` // counted at real servers, so without unbound entries
	Tombstones int `json:"tombstones"`
	Limit      int `json:"limit"`   // of the mirror
	Buckets    int `json:"buckets"` // of the kernel's table
	// Connections that this node announced last. Each counts once in the cluster.
	Owned     int `json:"owned"`           // sum of Active, Inactive and Templates
	Active    int `json:"owned_active"`    // as real servers count them
	Inactive  int `json:"owned_inactive"`  // likewise
	Templates int `json:"owned_templates"` // of persistence
}

// crowdedAt is how many entries a bucket of the kernel's table may have on
// average.
const crowdedAt = 2

// CrowdedWarning returns a warning if the kernel's table has too few buckets for its own
// or the mirror's connections. A table that can still grow is judged by maxBuckets.
func (c *ConnectionCounts) CrowdedWarning(maxBuckets int) string {
	n, buckets := max(c.Mirror, c.Kernel), max(c.Buckets, maxBuckets)
	if buckets == 0 || n <= crowdedAt*buckets {
		return ""
	}
	return fmt.Sprintf("the kernel's table has %d buckets for %d connections, and each packet walks one: "+
		"set 'options ip_vs conn_tab_bits=20' in /etc/modprobe.d/ip_vs.conf, drain, and reload the module", buckets, n)
}

// fullAt is the percentage of its limit at which the mirror is nearly full.
const fullAt = 95

// FullWarning returns a warning if the mirror is full or nearly full.
func (c *ConnectionCounts) FullWarning() string {
	n := c.Mirror + c.Tombstones
	if n == 0 || int64(n)*100 < int64(c.Limit)*fullAt {
		return ""
	}
	return fmt.Sprintf("the mirror has %d entries, deleted ones included, and room for %d: a full mirror does not announce all "+
		"connections. Set kernel.limit higher, at 60 bytes an entry, and restart syncd", n, c.Limit)
}

// KernelCounts counts the records exchanged with the kernel.
type KernelCounts struct {
	Captured   uint64 `json:"captured"`
	Found      uint64 `json:"found"` // unreported entries, found at start or by the audit
	Injected   uint64 `json:"injected"`
	Drops      uint64 `json:"drops"` // the kernel lost them or did not take them
	Reinjected uint64 `json:"reinjected"`
	HeldBack   uint64 `json:"held_back"` // records not injected since their real server was unknown here
	Shed       uint64 `json:"shed"`      // local connections that a full mirror refused, plus all evictions
	Waiting    int    `json:"waiting"`
}

// OwnershipStatus says how syncd knows which connections are active here.
type OwnershipStatus struct {
	Known     bool   `json:"known"`     // saru reports it; else versions decide
	Shares    int    `json:"shares"`    // shares that saru reports
	Contested uint64 `json:"contested"` // peers' records refused, of connections that are served here
}

// TemplateCounts says how often two directors chose different real servers for one
// client, and how many of these conflicts were skipped because too many were
// pending.
type TemplateCounts struct {
	Conflicts uint64 `json:"conflicts"`
	Left      uint64 `json:"left"`
}

// SentCounts counts announcements to the peers.
type SentCounts struct {
	Datagrams  uint64 `json:"datagrams"`
	Records    uint64 `json:"records"`
	Suppressed uint64 `json:"suppressed"` // refreshes that were not announced
	Retold     uint64 `json:"retold"`     // connections refreshed before peers would expire them
	Handshakes uint64 `json:"handshakes"` // half-open connections announced because saru gave buckets away
	// RoundS is the duration of one scan for due refreshes. A refresh may be late by
	// as much.
	RoundS float64 `json:"refresh_round_s"`
}

// ShortestRound is SentCounts.RoundS of all but very large mirrors.
const ShortestRound = 15 * time.Second

// AuditCounts holds the audit's results.
type AuditCounts struct {
	Passes     uint64  `json:"passes"`
	PassS      float64 `json:"pass_s"`     // how long the last pass took
	CPUShare   float64 `json:"cpu_share"`  // of one core since the start; at most 0.02 in the long run
	Entries    int     `json:"entries"`    // of the kernel's table in the last pass
	Held       int     `json:"held"`       // not injected, because the kernel lacks their real server
	Told       uint64  `json:"told"`       // unreported states that were announced
	Gone       uint64  `json:"gone"`       // connections that ended without a report
	Reinjected uint64  `json:"reinjected"` // entries that were missing or outdated in the kernel
	Deleted    uint64  `json:"deleted"`    // leftover entries deleted from the kernel
	CutShort   uint64  `json:"cut_short"`  // passes that ended with an error
	LastError  string  `json:"last_error,omitempty"`
}

// DeferCounts counts first packets by outcome.
type DeferCounts struct {
	Held     uint64 `json:"held"`         // held back
	Acked    uint64 `json:"acknowledged"` // released because a peer has the connection
	Late     uint64 `json:"late"`         // released at the timeout
	Passed   uint64 `json:"passed"`       // never held: known before, no peer, source daemon, or too many
	Dropped  uint64 `json:"dropped"`      // by the kernel while held; also counted as released
	MaxMS    int64  `json:"max_ms"`
	Waiting  int    `json:"waiting"`
	InEffect bool   `json:"in_effect"` // a peer is heard, and BPF or the module captures
}

// LegacyStatus counts the records exchanged with legacy directors.
type LegacyStatus struct {
	Interface string `json:"interface"`
	SyncID    uint8  `json:"syncid"`
	Down      string `json:"down,omitempty"` // why the link is down, if it is
	Heard     uint64 `json:"heard"`          // from legacy directors
	Taken     uint64 `json:"taken"`          // of those, the ones that changed the mirror
	Told      uint64 `json:"told"`           // sent to legacy directors
	Again     uint64 `json:"again"`          // of those, repetitions in case of loss
	Passes    uint64 `json:"passes"`         // complete repetitions of the table
	// Drops counts discards by reason.
	Drops map[string]uint64 `json:"drops,omitempty"`
}
