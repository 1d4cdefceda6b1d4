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
	// Kind refines the effect Degrade. It means nothing with another effect.
	Kind Kind
	// Join restricts a director that has not joined the cluster yet.
	Join JoinRule

	// Message explains the fault to the operator. A Fault without a message means that
	// the fault of that source and subject is over.
	Message string
	// Remedy is what the operator can do about the fault. It may be empty.
	Remedy string
	// Unlisted keeps the fault out of Table.Warnings and Fitness.JoinReason. It is for
	// faults that the status shows in another field, or that cost the clients nothing.
	Unlisted bool

	// Since is when the fault began. Table.Set fills it in.
	Since time.Time
}

// IsActive reports whether f is a fault, rather than the end of one.
func (f Fault) IsActive() bool { return f.Message != "" }

// IsWarning reports whether the status lists f among its warnings. A fault that degrades the
// director or keeps it from joining is shown as the reason for the director's state instead.
func (f Fault) IsWarning() bool {
	return f.IsActive() && !f.Unlisted && (f.Effect == Close || f.Effect == Warn && f.Join == JoinAlways)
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

// A Source identifies a detector.
type Source uint8

// The sources. Their order is that of the status's warnings. Among faults of one Kind, an
// earlier source also counts as the more important. The numbers are not stored or sent.
const (
	ARP          Source = iota + 1 // Requests for a virtual address get no reply.
	StormControl                   // The switch limits flooded traffic.
	Flooding                       // The switch does not flood frames for the shared MAC.
	Ping                           // A ping node does not reply.
	Kernel                         // Kernel state that the share needs cannot be restored.
	IPVS                           // IPVS has no service or no real server for the share.
	Probes                         // The other directors' probes fail through this director.
	Checkd                         // Only this director's checkd cannot reach the real servers.
	Resources                      // A resource did not start, in mode single.
	SyncdState                     // syncd is not synced, or has stopped answering.
	SyncdHealth                    // syncd reports that it is degraded.
	FilterResets                   // Another program keeps changing the filter.
	Overruns                       // The nfqueue backend cannot keep up with the packets.
	LateTicks                      // The daemon gets too little processor time.
)

// An Effect is what a fault does to a director's share.
type Effect uint8

// The effects, from the mildest to the worst.
const (
	// Warn leaves the share where it is.
	Warn Effect = iota
	// Degrade gives the share to a healthy director, if there is one.
	Degrade
	// Close closes the share at once, even if no other director can take it.
	Close
)

// A Kind determines when a fault with the effect Degrade counts, and which weight the
// director keeps meanwhile.
type Kind uint8

// The kinds of faults that degrade a director.
const (
	// Definite faults count at once. The director recovers when it has had no Definite or
	// Transient fault for Hysteresis.
	Definite Kind = iota
	// Transient faults may pass by themselves. They count when the director has had one or
	// another of them for Hysteresis. It recovers as from a Definite fault.
	Transient
	// Outage means that the director serves no client. The fault counts from the moment
	// when it is set until it is cleared, and the director has the least weight.
	Outage
	// OnTrial means that the director gets a few buckets, to see whether an Outage is over.
	OnTrial
)

// A JoinRule determines whether a director that is starting may take buckets.
type JoinRule uint8

// The rules, from the mildest to the strictest.
const (
	JoinAlways  JoinRule = iota // The fault does not delay the start.
	JoinIfAlone                 // The director joins only if no other director serves.
	JoinNever                   // The director waits until the fault is over.
)
