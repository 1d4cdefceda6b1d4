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

	// Harm is what the detector has seen of the director's ability to serve. Effect says what follows.
	Harm Harm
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
	RemedyForBlockedProbes = "see whether the server is full, and let the firewalls admit the directors' own addresses to the services"
)

// ImpactOnAllClients is the Impact of a fault that leaves no client served.
const ImpactOnAllClients = "clients get nothing"

// ImpactOfUnprovenRoute is the Impact where no client is known to reach any director.
const ImpactOfUnprovenRoute = "all clients may get nothing"

// IsActive reports whether f is a fault, rather than the end of one.
func (f Fault) IsActive() bool { return f.Message != "" }

// IsWarning reports whether the status lists f among its warnings. A fault that degrades the
// director or keeps it from joining is shown as the reason for the director's state instead.
func (f Fault) IsWarning() bool {
	switch {
	case !f.IsActive() || f.IsHiddenFromStatus:
		return false
	case f.Effect() == EffectWarn:
		return f.JoinRule == JoinAlways
	}
	return f.Effect() == EffectCloseShare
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

// A JoinRule determines whether a director that is starting may take buckets.
type JoinRule uint8

// The rules, from the mildest to the strictest.
const (
	JoinAlways  JoinRule = iota // The fault does not delay the start.
	JoinIfAlone                 // The director joins only if no other director serves.
	JoinNever                   // The director waits until the fault is over.
)

// These subjects of SourceRouters are for packets that still come to a director that has given its clients
// away, and for the clients that get nothing since that director has gone.
const SubjectMisdirected, SubjectStranded = "misdirected", "stranded"

// SubjectLackedServices is the subject of SourceServices for services that only another director has.
const SubjectLackedServices = "lacked"
