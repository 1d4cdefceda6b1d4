package fault

import (
	"strings"
	"time"
)

// A Fault is something that is wrong with a director.
type Fault struct {
	// Source is the detector that found the fault.
	Source Source
	// Subject distinguishes the faults of one source, as the name of an interface does. It
	// is empty if the source has only one.
	Subject string

	// Effect is what the fault does to the director's share.
	Effect Effect
	// DegradeKind determines how soon and how far the director is degraded. It is used only
	// with EffectDegrade.
	DegradeKind DegradeKind
	// JoinRule determines whether the fault keeps a starting director from taking buckets.
	JoinRule JoinRule

	// Impact describes what the fault means for clients or for the next failure, as
	// in "a failover would lose connections". If it is empty, the verdict words one from Effect.
	Impact string
	// FailsClients means that some clients get nothing if they reach this director. The verdict
	// is then "not served" for as long as the director has clients.
	FailsClients bool
	// Message explains the fault to the operator. A Fault without a message means that
	// the fault of that source and subject is over.
	Message string
	// Remedy is what the operator can do about the fault. It may be empty.
	Remedy string
	// About repeats the hosts or services that the texts name, for the sources whose faults the
	// verdict compares with others:
	//
	//	SourceAddressConflict                        the MAC, and then its director if it has one
	//	SourceRejectedPeer                           the address, and then the name if it is known
	//	SourceForeignDirector, SourceForeignCluster  the directors' IP addresses
	//	SourceServices, SourceProbedServices         the services' addresses with their ports
	//	SourceHandshakes                             the same
	//	SourceSyncdPeers                             the directors' names
	About Names
	// IsHiddenFromStatus keeps the fault out of Table.Warnings and Fitness.JoinDelayReason. It
	// is for faults that the status shows in another field, or that do not affect clients.
	// The verdict leaves such a fault out too, unless it has an Impact.
	IsHiddenFromStatus bool

	// BeganAt is when the fault began. Table.Set fills it in. A polled fault has none.
	BeganAt time.Time
}

// These texts are for probes that fail while clients are answered.
const (
	ImpactOfBlockedProbes  = "a failure may be noticed late"
	RemedyForBlockedProbes = "let the firewalls admit the directors' own addresses to the services"
)

// IsActive reports whether f is a fault, rather than the end of one.
func (f Fault) IsActive() bool { return f.Message != "" }

// IsWarning reports whether the status lists f among its warnings. A fault that degrades the
// director or keeps it from joining is shown as the reason for the director's state instead.
func (f Fault) IsWarning() bool {
	onlyWarns := f.Effect == EffectWarn && f.JoinRule == JoinAlways
	return f.IsActive() && !f.IsHiddenFromStatus && (onlyWarns || f.Effect == EffectCloseShare)
}

// Text returns the message, followed by the remedy.
func (f Fault) Text() string {
	switch {
	case f.Remedy == "" || !f.IsActive():
		return f.Message
	case strings.HasSuffix(f.Message, ".") || strings.HasSuffix(f.Message, "?"):
		return f.Message + " " + f.Remedy
	}
	return f.Message + "; " + f.Remedy
}

// A Source identifies the check that found a fault.
type Source uint8

// These are the sources of faults, in the order in which the status lists their warnings.
// Among faults of one DegradeKind, an earlier source also counts as the more important. The
// numbers are not stored or sent. Each source has a name in names.go.
//
// Those before SourceARP, and SourceFilter, are polled: see Readings.
const (
	SourceReload             Source = iota + 1 // The last reload was refused.
	SourceFile                                 // The next start would refuse the files on disk.
	SourceAddressConflict                      // Another host claims a virtual address.
	SourceRejectedPeer                         // A sender's heartbeats are rejected.
	SourceDivision                             // The division cannot follow the services in IPVS.
	SourceMetrics                              // The port of the metrics cannot be opened.
	SourceRealtimePriority                     // The daemon has no real-time priority.
	SourceVoters                               // Nodes of cluster.voters are not heard.
	SourceARP                                  // Requests for a virtual address get no reply.
	SourceStormControl                         // The switch limits flooded traffic.
	SourceFlooding                             // The switch does not flood frames for the shared MAC.
	SourceDuplicates                           // Flooded frames arrive twice.
	SourceLANSplit                             // The clients' LAN is split between the directors.
	SourceSubnets                              // Another director is behind a router, in a mode that needs one LAN.
	SourceForwarding                           // The master does not forward this director's packets.
	SourceAddresses                            // A reloaded share.addresses is not in force yet, or lacks others' addresses.
	SourceGossip                               // A member's heartbeats arrive, and its gossip does not.
	SourcePing                                 // A ping node does not reply.
	SourceOwnAddress                           // The director has lost an address of its own.
	SourceDefaultRoute                         // The director lacks a default route that another has.
	SourceKernelState                          // Kernel state that the share needs cannot be restored.
	SourceIPVS                                 // IPVS has no service or no real server for the share.
	SourceServices                             // A service of the share has no working real server, or is missing here.
	SourceUnmatched                            // An address has only a share or only a service.
	SourceRealServers                          // Real servers are down, drained or set up wrongly.
	SourceRoutedServices                       // Services break a rule of mode routed. The subject is the rule.
	SourceProbes                               // The other directors' probes fail through this director.
	SourceListener                             // The director's own server does not listen.
	SourceCheckd                               // Only this director's checkd cannot reach the real servers.
	SourceCheckdState                          // The table in IPVS is stale, because checkd is gone or cannot write it.
	SourceCheckdHealth                         // checkd reports a problem of its own.
	SourceCheckdFiles                          // checkd has another configuration than the checkd of another director.
	SourceCheckdPeers                          // checkd does not hear the checkd of another director.
	SourceResourceScripts                      // A resource did not start, in mode single.
	SourceTracker                              // A tracker fails, or has no result yet. The subject is its name.
	SourceTrackerSetup                         // A tracker cannot see what it should watch. The subject is its name.
	SourceNotifyPrograms                       // A program of [notify] failed. The subject is its key.
	SourceSyncdState                           // A starting director waits for syncd.
	SourceSyncd                                // syncd is gone, or lacks connections for long.
	SourceSyncdPeers                           // syncd does not hear the syncd of another director.
	SourceSyncdHealth                          // syncd reports that it is degraded.
	SourceFilterReplacements                   // Another program keeps changing the filter.
	SourceQueueOverruns                        // The nfqueue backend cannot keep up with the packets.
	SourceProbedServices                       // Probes of some services fail, and no director is to blame.
	SourceInterface                            // A virtual address belongs to the network of another interface.
	SourceForeignDirector                      // A director of cluster.join has another key, cluster.name or share.id.
	SourceForeignCluster                       // This director stays out, because a foreign cluster serves the share.
	SourceRouters                              // The clients' packets do not follow this director's route, in mode routed.
	SourceBGPSession                           // The routing daemon has no session, in mode routed.
	SourceHandshakes                           // Clients' handshakes arrive, and are not completed.
	SourceFastPath                             // The fast path is configured, and does not work everywhere.
	SourceLateTicks                            // The daemon gets too little processor time.
	SourceFilter                               // A reading of the filter shows that it may drop clients' packets.

	sourceCount
)

// isPolled reports whether the faults of s come from Readings instead of a detector's own task.
func (s Source) isPolled() bool { return s < SourceARP || s == SourceFilter }

// An Effect is what a fault does to a director's share.
type Effect uint8

// The effects, from the mildest to the worst.
const (
	// EffectWarn leaves the share where it is.
	EffectWarn Effect = iota
	// EffectDegrade moves this director's buckets to a healthy director, if there is one.
	EffectDegrade
	// EffectCloseShare stops admitting the share's packets at once, even if no other director
	// can take over.
	EffectCloseShare
)

// A DegradeKind determines how soon a fault with EffectDegrade takes effect, and which weight
// the director keeps meanwhile.
type DegradeKind uint8

// The kinds of faults that degrade a director.
const (
	// DegradeImmediately degrades the director at once. It recovers when it has had no fault
	// of this kind or of DegradeIfPersistent for the time Hysteresis.
	DegradeImmediately DegradeKind = iota
	// DegradeIfPersistent is for faults that may pass by themselves. The director is degraded
	// only when it has had one or another of them for the time Hysteresis. It recovers as from
	// DegradeImmediately.
	DegradeIfPersistent
	// DegradeAsOutage means that the director serves no client. The director is degraded and
	// has the least weight from when the fault is set until it is cleared, without hysteresis.
	DegradeAsOutage
	// DegradeForTrial gives the director only a few buckets, to test whether an outage is
	// over.
	DegradeForTrial
	// DegradeByTracker degrades the director from when the fault is set until it is cleared,
	// since a tracker has its own hysteresis. The more such faults a director has, the less fit
	// it is. Each is worse than the first two kinds, and better than an outage.
	DegradeByTracker
	// DegradeAndWithdraw is like DegradeByTracker, but the director gives its buckets up even if
	// nobody takes them. Unlike EffectCloseShare it first hands them over, if it can.
	DegradeAndWithdraw
)

// A JoinRule determines whether a director that is starting may take buckets.
type JoinRule uint8

// The rules, from the mildest to the strictest.
const (
	JoinAlways  JoinRule = iota // The fault does not delay the start.
	JoinIfAlone                 // The director joins only if no other director serves.
	JoinNever                   // The director waits until the fault is over.
)
