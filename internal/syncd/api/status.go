package api

import (
	"fmt"
	"time"

	"saru/syncproto/peer"
)

// Status is what GET /status answers and `syncd status --json` prints.
type Status struct {
	Node   string `json:"node"`
	Synced bool   `json:"synced"`
	// Source is how the kernel is read: daemon, bpf or module.
	Source string `json:"source"`
	// Degraded is why mirroring does not work. saru acts on it.
	Degraded string `json:"degraded,omitempty"`
	// Waiting is what the network lacks for syncd to start.
	Waiting string `json:"waiting,omitempty"`
	// NotCovered lists the limits of the source.
	NotCovered []string `json:"not_covered"`
	Warnings   []string `json:"warnings,omitempty"`
	// Filter lists the mirrored services. It is empty if all are mirrored.
	Filter string `json:"filter,omitempty"`
	// Filtered counts the records of services that are not mirrored.
	Filtered    uint64            `json:"filtered"`
	UptimeS     float64           `json:"uptime_s"`
	Connections ConnectionCounts  `json:"connections"`
	Peers       []peer.PeerStatus `json:"peers"`
	Kernel      KernelCounts      `json:"kernel"`
	Audit       AuditCounts       `json:"audit"`
	Ownership   OwnershipStatus   `json:"ownership"`
	Templates   TemplateCounts    `json:"templates"`
	Sent        SentCounts        `json:"sent"`
	// Defer and Legacy are nil if the feature is off.
	Defer  *DeferCounts  `json:"defer,omitempty"`
	Legacy *LegacyStatus `json:"legacy,omitempty"`
	// Records counts the peers' records by the outcome of their merge.
	Records map[string]uint64 `json:"records"`
	// Drops counts discarded input by reason.
	Drops map[string]uint64 `json:"drops,omitempty"`
}

// ConnectionCounts holds the numbers of connections in the mirror and in the kernel.
type ConnectionCounts struct {
	Mirror int `json:"mirror"`
	// Kernel is the sum over the real servers, so it omits entries that are bound to none.
	Kernel     int `json:"kernel"`
	Tombstones int `json:"tombstones"`
	// Limit is the mirror's capacity.
	Limit int `json:"limit"`
	// Buckets is the size of the kernel's hash table.
	Buckets int `json:"buckets"`
	Owned   int `json:"owned"`
	// Active and Inactive divide the owned connections as real servers count them.
	Active    int `json:"owned_active"`
	Inactive  int `json:"owned_inactive"`
	Templates int `json:"owned_templates"`
}

// maxEntriesPerBucket is how many entries a bucket of the kernel's table may have on
// average.
const maxEntriesPerBucket = 2

// CrowdedWarning returns a warning if the kernel's table has too few buckets for its own or
// the mirror's connections. For a table that can still grow, maxBuckets counts.
func (c *ConnectionCounts) CrowdedWarning(maxBuckets int) string {
	n, buckets := max(c.Mirror, c.Kernel), max(c.Buckets, maxBuckets)
	if buckets == 0 || n <= maxEntriesPerBucket*buckets {
		return ""
	}
	return fmt.Sprintf("the kernel's table has %d buckets for %d connections, and each packet walks one: "+
		"set 'options ip_vs conn_tab_bits=20' in /etc/modprobe.d/ip_vs.conf, drain, and reload the module", buckets, n)
}

// nearlyFullPercent is the percentage of its limit at which the mirror is nearly full.
const nearlyFullPercent = 95

// FullWarning returns a warning if the mirror is full or nearly full.
func (c *ConnectionCounts) FullWarning() string {
	n := c.Mirror + c.Tombstones
	if n == 0 || int64(n)*100 < int64(c.Limit)*nearlyFullPercent {
		return ""
	}
	return fmt.Sprintf("the mirror has %d entries, deleted ones included, and room for %d: a full mirror does not announce all "+
		"connections. Set kernel.limit higher, at 60 bytes an entry, and restart syncd", n, c.Limit)
}

// KernelCounts counts the records exchanged with the kernel.
type KernelCounts struct {
	Captured uint64 `json:"captured"`
	// Found counts unreported entries that the startup scan or the audit found.
	Found    uint64 `json:"found"`
	Injected uint64 `json:"injected"`
	// Drops counts records that the kernel lost or refused.
	Drops      uint64 `json:"drops"`
	Reinjected uint64 `json:"reinjected"`
	// HeldBack counts records that were not injected because the kernel lacks their real
	// server.
	HeldBack uint64 `json:"held_back"`
	// Shed counts local connections that a full mirror refused, plus all evictions.
	Shed    uint64 `json:"shed"`
	Waiting int    `json:"waiting"`
}

// OwnershipStatus shows how syncd knows which connections are active here.
type OwnershipStatus struct {
	// Known is true if saru reports the owners. Otherwise versions decide.
	Known bool `json:"known"`
	// Shares is the number of shares in saru's report.
	Shares int `json:"shares"`
	// Contested counts peers' records that were refused because the connection is served here.
	Contested uint64 `json:"contested"`
}

// TemplateCounts counts how often two directors chose different real servers for one client,
// and how many of these conflicts were skipped because too many were pending.
type TemplateCounts struct {
	Conflicts uint64 `json:"conflicts"`
	Skipped   uint64 `json:"left"`
}

// SentCounts counts announcements to the peers.
type SentCounts struct {
	Datagrams uint64 `json:"datagrams"`
	Records   uint64 `json:"records"`
	// Suppressed counts refreshes that were not announced.
	Suppressed uint64 `json:"suppressed"`
	// Refreshed counts connections that were announced again before the peers would expire
	// them.
	Refreshed uint64 `json:"retold"`
	// Handshakes counts half-open connections that were announced for a planned move.
	Handshakes uint64 `json:"handshakes"`
	// RoundS is the duration of one scan for due refreshes. A refresh may be late by
	// as much.
	RoundS float64 `json:"refresh_round_s"`
}

// MinRefreshRound is SentCounts.RoundS of all but very large mirrors.
const MinRefreshRound = 15 * time.Second

// AuditCounts holds the audit's results.
type AuditCounts struct {
	Passes uint64 `json:"passes"`
	// PassS is how many seconds the last pass took.
	PassS float64 `json:"pass_s"`
	// CPUShare is the fraction of one core used since the start. It is at most 0.02 in the
	// long run.
	CPUShare float64 `json:"cpu_share"`
	// Entries is the size of the kernel's table in the last pass.
	Entries int `json:"entries"`
	// HeldBack counts entries that are not injected because the kernel lacks their real
	// server.
	HeldBack int `json:"held"`
	// Announced counts unreported changes that the audit announced.
	Announced uint64 `json:"told"`
	// Ended counts connections that ended without a report.
	Ended uint64 `json:"gone"`
	// Reinjected counts entries that were missing or outdated in the kernel.
	Reinjected uint64 `json:"reinjected"`
	// Deleted counts leftover entries that were deleted from the kernel.
	Deleted uint64 `json:"deleted"`
	// FailedPasses counts passes that ended with an error.
	FailedPasses uint64 `json:"cut_short"`
	LastError    string `json:"last_error,omitempty"`
}

// DeferCounts counts first packets by outcome.
type DeferCounts struct {
	// Held counts all packets that were held back.
	Held uint64 `json:"held"`
	// Acked counts packets that were released because a peer has the connection.
	Acked uint64 `json:"acknowledged"`
	// TimedOut counts packets that were released at the time limit.
	TimedOut uint64 `json:"late"`
	// Passed counts packets that were never held: the connection was known, no peer was heard,
	// the source is "daemon", or too many packets waited.
	Passed uint64 `json:"passed"`
	// Dropped counts held packets that the kernel dropped. They also count as released.
	Dropped uint64 `json:"dropped"`
	MaxMS   int64  `json:"max_ms"`
	Waiting int    `json:"waiting"`
	// InEffect is true while a peer is heard, and BPF or the module captures.
	InEffect bool `json:"in_effect"`
}

// LegacyStatus counts the records exchanged with legacy directors.
type LegacyStatus struct {
	Interface string `json:"interface"`
	SyncID    uint8  `json:"syncid"`
	// Down is why the link is down, or empty.
	Down string `json:"down,omitempty"`
	// Received counts the records from legacy directors, and Merged those of them that changed
	// the mirror.
	Received uint64 `json:"heard"`
	Merged   uint64 `json:"taken"`
	// Sent counts the records to legacy directors, and Resent those of them that were
	// repetitions in case of loss.
	Sent   uint64 `json:"told"`
	Resent uint64 `json:"again"`
	// Passes counts the complete repetitions of the mirror.
	Passes uint64 `json:"passes"`
	// Drops counts discards by reason.
	Drops map[string]uint64 `json:"drops,omitempty"`
}

// A Barrier is saru's request to wait for a peer, before and after a bucket move.
type Barrier struct {
	// Peer is the director's name in saru (see config.MatchNodeName).
	Peer string `json:"peer"`
	// Back selects Engine.CatchUpBack instead of Engine.CatchUp.
	Back bool `json:"back"`

	// Others names the remaining directors, so that none of their syncds is taken for Peer's.
	Others []string `json:"others,omitempty"`
}

// Handshakes is the answer of POST /handshakes.
type Handshakes struct {
	Announced int `json:"told"`
}

// Resynced is the answer of POST /resync.
type Resynced struct {
	Peers       int `json:"peers"`
	Connections int `json:"connections"`
}
