package advertise

import "cmp"

// A State is how fit a director is for a routed share. The values appear in the status.
type State string

// The states.
const (
	// Waiting means that the director has nothing to serve yet.
	Waiting State = "waiting"
	// Joining means that it forwards, but lacks connections or real servers.
	Joining State = "joining"
	// Ready means that its route is preferred.
	Ready State = "ready"
	// Degraded means that it has a fault, or had one a moment ago.
	Degraded State = "degraded"
	// Drained means that the operator keeps clients away, or that saru is stopping.
	Drained State = "drained"
)

// A ServicesState is what IPVS has for the share.
type ServicesState uint8

// The values of ServicesState.
const (
	ServicesUnread        ServicesState = iota // IPVS was not read yet.
	ServicesMissing                            // It has no service of the share.
	ServicesWithoutServer                      // No service has a real server with a weight.
	ServicesUsable                             // Some service has one, or the share needs no IPVS.
)

// A SyncdState is what is known of this director's syncd.
type SyncdState uint8

// The values of SyncdState.
const (
	SyncdUnasked  SyncdState = iota // No recent poll has ended.
	SyncdAwaited                    // None was ever seen here, and timing.delay is not over.
	SyncdUnused                     // None was ever seen here, and timing.delay is over.
	SyncdSilent                     // It is expected, and does not answer.
	SyncdUnsynced                   // It lacks the other directors' connections.
	SyncdSynced                     // It has them.
	SyncdStopping                   // It still mirrors, and will end soon.
)

// Facts holds all that the state depends on.
type Facts struct {
	IsDrained, IsStopping bool
	// LastResort is share.route.last_resort.
	LastResort bool
	// HasPreferredRoute means that the addresses are still on saru-fit, from this run or an earlier one.
	HasPreferredRoute bool
	// WasReady means that this run has found all facts good at some time.
	WasReady bool

	Services ServicesState
	// ServicesReason describes ServicesMissing and ServicesWithoutServer.
	ServicesReason string

	Syncd SyncdState
	// HasSyncdFailedLately means that syncd was silent or unsynced within fault.Hysteresis, and
	// after the director was ready.
	HasSyncdFailedLately bool

	// CanLeaveFlowsToOthers means that another director has its preferred route and its syncd.
	CanLeaveFlowsToOthers bool
	// HasGivenWayInVain means that this director has just relied on that, and it was not true.
	HasGivenWayInVain bool
	// MayLackConnections means that IPVS has got its services, and syncd has not confirmed since that
	// their connections followed.
	MayLackConnections bool

	// IsSyncdCutOff is the result of CutOffWatch.Judge.
	IsSyncdCutOff bool

	// StartObstacle says why a director that is starting must lack the others' connections, although
	// its syncd counts as synced.
	StartObstacle string

	// IsDegraded follows from the table of faults, after its hysteresis. IsWithdrawn means that a
	// fault forbids the director to serve even as the last one.
	IsDegraded, IsWithdrawn bool
	DegradedReason          string

	// PendingTracker describes a tracker that has no result yet.
	PendingTracker string
	// IsProbePending means that the director's own probe has no result yet. FirstProbeFailure is
	// set if it has failed from the start.
	IsProbePending    bool
	FirstProbeFailure string
}

// An Action is what happens to a share's addresses in one place.
type Action uint8

// The actions.
const (
	// Leave changes nothing. On saru-fit the addresses then expire.
	Leave Action = iota
	Remove
	// Add also renews a lifetime.
	Add
)

// A Decision is the state that follows from the facts, and what it means for the kernel.
type Decision struct {
	State State
	// Reason may be set for Ready too, while the preferred route is not renewed.
	Reason string
	// Preferred is for saru-fit, LastResort for saru-last, and Local for the routes that make the
	// addresses local.
	Preferred, LastResort, Local Action
}

// ReasonRecovering is the reason of a director whose faults are over.
const ReasonRecovering = "recovering from a fault"

// ReasonRestoring is the reason of a director that waits only for MayLackConnections to end.
const ReasonRestoring = "syncd is putting the connections into IPVS"

// Decide returns the state for the facts.
func Decide(f Facts) Decision {
	d := Decision{Preferred: Remove, LastResort: Add, Local: Add}
	isTrackerPending := f.PendingTracker != "" && !f.WasReady
	switch {
	case f.Services == ServicesMissing:
		d.LastResort, d.Local = Remove, Remove
	case f.IsWithdrawn || !f.LastResort:
		d.LastResort = Remove
	case f.Services == ServicesUnread || isTrackerPending:
		d.LastResort = Leave
	}
	if f.Services == ServicesUnread {
		d.Local = Leave
	}

	// unsure keeps a preferred route until it expires, and creates none.
	unsure := func(state State, reason string) {
		d.State = state
		d.Reason = reason
		d.Preferred = Leave
		if f.HasPreferredRoute {
			d.State = Ready
		}
	}
	// Mirrored flows lose nothing by a move, but each new one would be lost when the route expires.
	withoutSyncd := func(reason string) {
		d.State, d.Reason = Degraded, reason
		if !f.CanLeaveFlowsToOthers {
			unsure(Degraded, reason)
		}
	}
	switch {
	case f.IsStopping:
		d.State, d.Reason = Drained, "saru is stopping"
	case f.IsDrained:
		d.State = Drained
	case f.Services == ServicesUnread:
		unsure(Waiting, "reading IPVS")
	case f.Services == ServicesMissing:
		d.State, d.Reason = Waiting, f.ServicesReason
	case f.IsDegraded || f.IsWithdrawn:
		d.State, d.Reason = Degraded, cmp.Or(f.DegradedReason, ReasonRecovering)
	case f.Services == ServicesWithoutServer:
		d.State, d.Reason = Joining, f.ServicesReason
	case f.FirstProbeFailure != "":
		d.State, d.Reason = Joining, f.FirstProbeFailure
	case f.IsSyncdCutOff && (f.WasReady || f.HasPreferredRoute):
		d.State, d.Reason = Degraded, ReasonCutOff
	case f.HasGivenWayInVain:
		d.State, d.Preferred = Ready, Add
	case f.Syncd == SyncdUnasked:
		unsure(Joining, "asking syncd")
	case f.Syncd == SyncdStopping:
		withoutSyncd("syncd is stopping")
	case f.Syncd == SyncdSilent && f.WasReady:
		withoutSyncd("syncd does not answer")
	case f.Syncd == SyncdSilent:
		unsure(Joining, "syncd does not answer")
	case f.Syncd == SyncdUnsynced:
		// A syncd that restarts finds its connections in the kernel, and is soon synced again.
		unsure(Joining, "syncd is not synced yet")
	case f.Syncd == SyncdAwaited && !f.HasPreferredRoute && !f.WasReady:
		d.State, d.Reason = Joining, "no syncd answers yet"
	case isTrackerPending:
		unsure(Joining, f.PendingTracker)
	case f.IsProbePending && !f.WasReady:
		unsure(Joining, "waiting for the first probe")
	case f.StartObstacle != "" && !f.HasPreferredRoute && !f.WasReady:
		d.State, d.Reason = Joining, f.StartObstacle
	case f.HasSyncdFailedLately && !f.HasPreferredRoute:
		d.State, d.Reason = Degraded, ReasonRecovering
	case f.MayLackConnections && !f.HasPreferredRoute:
		d.State, d.Reason = Joining, ReasonRestoring
	default:
		d.State, d.Preferred = Ready, Add
	}
	return d
}
