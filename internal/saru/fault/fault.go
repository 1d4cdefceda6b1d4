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
	// DegradeKind refines the effect Degrade. It means nothing with another effect.
	DegradeKind DegradeKind
	// JoinRule restricts a director that has not joined the cluster yet.
	JoinRule JoinRule

	// Message explains the fault to the operator. A Fault without a message means that
	// the fault of that source and subject is over.
	Message string
	// Remedy is what the operator can do about the fault. It may be empty.
	Remedy string
	// IsHiddenFromStatus keeps the fault out of Table.Warnings and Fitness.JoinDelayReason. It is for
	// faults that the status shows in another field, or that cost the clients nothing.
	IsHiddenFromStatus bool

	// BeganAt is when the fault began. Table.Set fills it in.
	BeganAt time.Time
}

// IsActive reports whether f is a fault, rather than the end of one.
func (f Fault) IsActive() bool { return f.Message != "" }

// IsWarning reports whether the status lists f among its warnings. A fault that degrades the
// director or keeps it from joining is shown as the reason for the director's state instead.
func (f Fault) IsWarning() bool {
	return f.IsActive() && !f.IsHiddenFromStatus && (f.Effect == EffectCloseShare || f.Effect == EffectWarn && f.JoinRule == JoinAlways)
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
	SourceARP                Source = iota + 1 // Requests for a virtual address get no reply.
	SourceStormControl                         // The switch limits flooded traffic.
	SourceFlooding                             // The switch does not flood frames for the shared MAC.
	SourcePing                                 // A ping node does not reply.
	SourceKernelState                          // Kernel state that the share needs cannot be restored.
	SourceIPVS                                 // IPVS has no service or no real server for the share.
	SourceProbes                               // The other directors' probes fail through this director.
	SourceCheckd                               // Only this director's checkd cannot reach the real servers.
	SourceResourceScripts                      // A resource did not start, in mode single.
	SourceSyncdState                           // syncd is not synced, or has stopped answering.
	SourceSyncdHealth                          // syncd reports that it is degraded.
	SourceFilterReplacements                   // Another program keeps changing the filter.
	SourceQueueOverruns                        // The nfqueue backend cannot keep up with the packets.
	SourceLateTicks                            // The daemon gets too little processor time.
)

// An Effect is what a fault does to a director's share.
type Effect uint8

// The effects, from the mildest to the worst.
const (
	// EffectWarn leaves the share where it is.
	EffectWarn Effect = iota
	// EffectDegrade gives the share to a healthy director, if there is one.
	EffectDegrade
	// EffectCloseShare closes the share at once, even if no other director can take it.
	EffectCloseShare
)

// A DegradeKind determines when a fault with the effect Degrade counts, and which weight the
// director keeps meanwhile.
type DegradeKind uint8

// The kinds of faults that degrade a director.
const (
	// DegradeImmediately faults count at once. The director recovers when it has had no Definite or
	// Transient fault for Hysteresis.
	DegradeImmediately DegradeKind = iota
	// DegradeIfPersistent faults may pass by themselves. They count when the director has had one or
	// another of them for Hysteresis. It recovers as from a Definite fault.
	DegradeIfPersistent
	// DegradeAsOutage means that the director serves no client. The fault counts from the moment
	// when it is set until it is cleared, and the director has the least weight.
	DegradeAsOutage
	// IsOnTrial means that the director gets a few buckets, to see whether an Outage is over.
	DegradeForTrial
)

// A JoinRule determines whether a director that is starting may take buckets.
type JoinRule uint8

// The rules, from the mildest to the strictest.
const (
	JoinAlways  JoinRule = iota // The fault does not delay the start.
	JoinIfAlone                 // The director joins only if no other director serves.
	JoinNever                   // The director waits until the fault is over.
)
