package api

import (
	"fmt"
	"net/netip"
	"time"

	"saru/internal/kernel/tablesize"
	"saru/internal/seal"
	"saru/syncproto/peer"
)

// Status is what GET /status answers and `syncd status --json` prints.
type Status struct {
	Node   string `json:"node"`
	Synced bool   `json:"synced"`
	// IsStopping means that syncd was asked to stop, and mirrors until it has handed over.
	IsStopping bool `json:"stopping,omitempty"`
	// Source is how the kernel is read: daemon, bpf or module.
	Source string `json:"source"`
	// DegradedReason says why mirroring does not work, or is empty. saru acts on it.
	DegradedReason string `json:"degraded,omitempty"`
	// IsLoopbackBlocked means that the reason is the loss of the peers' records on their way over lo
	// to IPVS. Up to release 0.3.0 it is missing, as is ReloadError.
	IsLoopbackBlocked bool `json:"loopback_blocked,omitempty"`
	// IsCatchingUp means that the only reason is lost events, as under high load. Up to release 0.4.0 it
	// is missing.
	IsCatchingUp bool `json:"catching_up,omitempty"`
	// HasFullNAT means that syncd mirrors the sources of full NAT.
	HasFullNAT bool `json:"full_nat,omitempty"`
	// IsShedding means that the mirror lacks records because it is full. HasBacklog means that records
	// have waited for the kernel or the network for seconds. Up to release 0.4.0 both are missing.
	IsShedding bool `json:"shedding,omitempty"`
	HasBacklog bool `json:"backlog,omitempty"`
	// ReloadError is the error of the last reload, if it was refused.
	ReloadError string `json:"reload_refused,omitempty"`
	// FileError says why the next start would refuse the files on disk.
	FileError string `json:"file_invalid,omitempty"`
	// WaitingFor names the interface, carrier or address that syncd waits for before it
	// starts, or is empty.
	WaitingFor string `json:"waiting,omitempty"`
	// Limitations describes what the source in use cannot mirror.
	Limitations []string `json:"not_covered"`
	Warnings    []string `json:"warnings,omitempty"`
	// Filter lists the mirrored services. It is empty if all are mirrored.
	Filter string `json:"filter,omitempty"`
	// RecordsFilteredOut counts the records of services that are not mirrored.
	RecordsFilteredOut uint64            `json:"filtered"`
	UptimeSeconds      float64           `json:"uptime_s"`
	Connections        ConnectionCounts  `json:"connections"`
	Peers              []peer.PeerStatus `json:"peers"`
	Kernel             KernelCounts      `json:"kernel"`
	Audit              AuditCounts       `json:"audit"`
	Ownership          OwnershipStatus   `json:"ownership"`
	Templates          TemplateCounts    `json:"templates"`
	Sent               SentCounts        `json:"sent"`
	Window             WindowStatus      `json:"window"`
	// RestartKeys names the reloaded keys that need a restart of syncd.
	RestartKeys []string `json:"needs_restart,omitempty"`
	// UnheardPeers has the addresses in sync.peers at which no peer is up. Unlike Peers, it
	// includes those that were never heard, or not for long.
	UnheardPeers []netip.AddrPort `json:"unheard_peers,omitempty"`
	// HearsNoPeer is true if peers are known or listed, and none is up. Either they are dead,
	// or this node is cut off. Synced stays true, because only saru can tell which.
	HearsNoPeer bool `json:"hears_no_peer,omitempty"`
	// Defer and Legacy are nil if the feature is off.
	Defer  *DeferCounts  `json:"defer,omitempty"`
	Legacy *LegacyStatus `json:"legacy,omitempty"`
	// RecordsByOutcome counts the peers' records by the outcome of their merge.
	RecordsByOutcome map[string]uint64 `json:"records"`
	// DropsByReason counts discarded input by reason.
	DropsByReason map[string]uint64 `json:"drops,omitempty"`
	// Keys describes the keys in force. It is nil before release 0.3.
	Keys *seal.Fingerprints `json:"keys,omitempty"`
}

// ConnectionCounts holds the numbers of connections in the mirror and in the kernel.
type ConnectionCounts struct {
	InMirror int `json:"mirror"`
	// InKernel is the sum over the real servers, so it omits entries that are bound to none.
	InKernel   int `json:"kernel"`
	Tombstones int `json:"tombstones"`
	// MirrorLimit is the mirror's capacity.
	MirrorLimit int `json:"limit"`
	// KernelHashBuckets is the size of the kernel's hash table.
	KernelHashBuckets int `json:"buckets"`
	Owned             int `json:"owned"`
	// OwnedActive and OwnedInactive divide the connections that this node announced last into
	// active and inactive ones, as IPVS does in its counts per real server.
	OwnedActive    int `json:"owned_active"`
	OwnedInactive  int `json:"owned_inactive"`
	OwnedTemplates int `json:"owned_templates"`
}

// maxEntriesPerBucket is how many entries a bucket of the kernel's table may have on
// average.
const maxEntriesPerBucket = 2

// CrowdedTableWarning returns a warning if the kernel's hash table has too few buckets for its
// own or the mirror's connections, and otherwise "". If the table can still grow, its largest
// size maxBuckets is used.
func (c *ConnectionCounts) CrowdedTableWarning(maxBuckets int) string {
	n, buckets := max(c.InMirror, c.InKernel), max(c.KernelHashBuckets, maxBuckets)
	if buckets == 0 || n <= maxEntriesPerBucket*buckets {
		return ""
	}
	return fmt.Sprintf("the kernel's table has %d buckets for %d connections, and each packet walks one: %s", buckets, n, tablesize.AdviseGrowth(buckets))
}

// mirrorNearlyFullPercent is the percentage of its limit at which the mirror is nearly full.
const mirrorNearlyFullPercent = 95

// IsNearlyFull reports whether the mirror is full or nearly full.
func (c *ConnectionCounts) IsNearlyFull() bool {
	n := c.InMirror + c.Tombstones
	return n > 0 && int64(n)*100 >= int64(c.MirrorLimit)*mirrorNearlyFullPercent
}

// FullMirrorWarning returns a warning if the mirror is full or nearly full.
func (c *ConnectionCounts) FullMirrorWarning() string {
	if !c.IsNearlyFull() {
		return ""
	}
	return fmt.Sprintf("the mirror has %d entries, deleted ones included, and room for %d: a full mirror does not announce all "+
		"connections. Set kernel.limit higher, at 60 bytes an entry, and restart syncd", c.InMirror+c.Tombstones, c.MirrorLimit)
}

// KernelCounts counts the records exchanged with the kernel.
type KernelCounts struct {
	RecordsCaptured uint64 `json:"captured"`
	// FoundByScan counts unreported entries that the startup scan or the audit found.
	FoundByScan uint64 `json:"found"`
	Injected    uint64 `json:"injected"`
	// RecordsDropped counts records that the kernel lost or refused, or that could not pass a full mirror.
	RecordsDropped uint64 `json:"drops"`
	Reinjected     uint64 `json:"reinjected"`
	// RecordsWithoutServer counts records that were not injected because the kernel lacks their real
	// server.
	RecordsWithoutServer uint64 `json:"held_back"`
	// DroppedMirrorFull counts the local connections that a full mirror refused, plus all
	// entries that it evicted.
	DroppedMirrorFull uint64 `json:"shed"`
	AwaitingInjection int    `json:"waiting"`
}

// OwnershipStatus shows whether saru tells syncd which connections this director serves.
type OwnershipStatus struct {
	// ReportedBySaru is true if saru reports the owners. Otherwise versions decide.
	ReportedBySaru bool `json:"known"`
	// ShareCount is the number of shares in saru's report.
	ShareCount int `json:"shares"`
	// PeerRecordsRejected counts peers' records that were refused because the connection is
	// served here.
	PeerRecordsRejected uint64 `json:"contested"`
	// RoutedAddresses are those whose connections have no owner. They stay while saru is gone.
	RoutedAddresses []netip.Prefix `json:"routed,omitempty"`
}

// TemplateCounts counts how often two directors chose different real servers for one client,
// and how many of these conflicts were skipped because too many were pending.
type TemplateCounts struct {
	Conflicts        uint64 `json:"conflicts"`
	ConflictsSkipped uint64 `json:"left"`
}

// SentCounts counts announcements to the peers.
type SentCounts struct {
	Datagrams uint64 `json:"datagrams"`
	Records   uint64 `json:"records"`
	// RefreshesSuppressed counts refreshes that were not announced.
	RefreshesSuppressed uint64 `json:"suppressed"`
	// RefreshesSent counts connections that were announced again before the peers would expire
	// them.
	RefreshesSent uint64 `json:"retold"`
	// HalfOpenConns counts half-open connections that were announced for a planned move.
	HalfOpenConns uint64 `json:"handshakes"`
	// RefreshScanSeconds is how long one walk through the mirror takes, in search of entries
	// that the peers would soon expire. A refresh may be late by as much.
	RefreshScanSeconds float64 `json:"refresh_round_s"`
}

// MinRefreshRound is the shortest time that one walk through the mirror for due refreshes
// takes. Only very large mirrors take longer.
const MinRefreshRound = 15 * time.Second

// AuditCounts holds the audit's results.
type AuditCounts struct {
	Passes uint64 `json:"passes"`
	// LastPassSeconds is how many seconds the last pass took.
	LastPassSeconds float64 `json:"pass_s"`
	// CPUFraction is the fraction of one core used since the start. It is at most 0.02 in the
	// long run.
	CPUFraction float64 `json:"cpu_share"`
	// KernelEntries is the size of the kernel's table in the last pass.
	KernelEntries int `json:"entries"`
	// EntriesWithoutServer counts entries that are not injected because the kernel lacks their real
	// server.
	EntriesWithoutServer int `json:"held"`
	// ChangesAnnounced counts unreported changes that the audit announced.
	ChangesAnnounced uint64 `json:"told"`
	// ConnsEnded counts connections that ended without a report.
	ConnsEnded uint64 `json:"gone"`
	// Reinjected counts entries that were missing or outdated in the kernel.
	Reinjected uint64 `json:"reinjected"`
	// EntriesDeleted counts leftover entries that were deleted from the kernel.
	EntriesDeleted uint64 `json:"deleted"`
	// FailedPasses counts passes that ended with an error.
	FailedPasses uint64 `json:"cut_short"`
	LastError    string `json:"last_error,omitempty"`
}

// DeferCounts counts first packets by outcome.
type DeferCounts struct {
	// Held counts all packets that were held back.
	Held uint64 `json:"held"`
	// ReleasedByReceipt counts packets that were released because a peer has the connection.
	ReleasedByReceipt uint64 `json:"acknowledged"`
	// ReleasedByTimeout counts packets that were released at the time limit.
	ReleasedByTimeout uint64 `json:"late"`
	// PassedWithoutHolding counts packets that were never held: the connection was known, no
	// peer was heard, the source is "daemon", or too many packets waited.
	PassedWithoutHolding uint64 `json:"passed"`
	// DroppedByKernel counts held packets that the kernel dropped. They also count as released.
	DroppedByKernel uint64 `json:"dropped"`
	MaxDelayMS      int64  `json:"max_ms"`
	HeldNow         int    `json:"waiting"`
	// InEffect is true while a peer is heard, and BPF or the module captures.
	InEffect bool `json:"in_effect"`
}

// LegacyStatus counts the records exchanged with legacy directors.
type LegacyStatus struct {
	Interface string `json:"interface"`
	SyncID    uint8  `json:"syncid"`
	// IsClosed is true while syncd neither sends nor receives the protocol, because all listed directors
	// have run syncd. MarkFile keeps that over a restart. ClosesByItself is false without a list of directors.
	IsClosed       bool   `json:"closed"`
	MarkFile       string `json:"mark_file,omitempty"`
	ClosesByItself bool   `json:"closes_by_itself"`
	// DownReason is why the link is down, or empty.
	DownReason string `json:"down,omitempty"`
	// RecordsReceived counts the records from legacy directors, and RecordsMerged those of
	// them that changed the mirror.
	RecordsReceived uint64 `json:"heard"`
	RecordsMerged   uint64 `json:"taken"`
	// RecordsSent counts the records to legacy directors, and RecordsResent those of them that were
	// repetitions in case of loss.
	RecordsSent   uint64 `json:"told"`
	RecordsResent uint64 `json:"again"`
	// ResendPasses counts the complete repetitions of the mirror.
	ResendPasses uint64 `json:"passes"`
	// DropsByReason counts discards by reason.
	DropsByReason map[string]uint64 `json:"drops,omitempty"`
}

// A BarrierRequest is saru's request to wait for a peer, before and after a bucket move.
type BarrierRequest struct {
	// Peer is the director's name in saru (see config.MatchNodeName).
	Peer string `json:"peer"`
	// IsOutbound is true to wait until the peer has this director's connections, and false to
	// wait until this director has the peer's.
	IsOutbound bool `json:"back"`
	// Stays means that this director goes on running, so an outbound barrier need not send the
	// postponed refreshes.
	Stays bool `json:"stays,omitempty"`

	// OtherDirectors has saru's names of the remaining directors, so that none of their syncds
	// is mistaken for Peer's.
	OtherDirectors []string `json:"others,omitempty"`
}

// HandshakesResponse answers POST /handshakes with the number of half-open connections that
// were announced.
type HandshakesResponse struct {
	Announced int `json:"told"`
}

// ResyncResponse answers POST /resync with the number of peers that were asked, and the
// mirror's size afterwards.
type ResyncResponse struct {
	Peers       int `json:"peers"`
	Connections int `json:"connections"`
}
