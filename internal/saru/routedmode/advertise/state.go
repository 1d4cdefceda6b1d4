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
	d := f.decideState()
	d.LastResort = f.decideLastResort()
	d.Local = f.decideLocal()
	return d
}

// decideState returns the state, its reason and the action for the preferred route.
func (f *Facts) decideState() Decision {
	isStarting := !f.WasReady && !f.HasPreferredRoute
	switch {
	case f.IsStopping:
		return withdrawRoute(Drained, "saru is stopping")
	case f.IsDrained:
		return withdrawRoute(Drained, "")
	case f.Services == ServicesUnread:
		return f.letRouteExpire(Waiting, "reading IPVS")
	case f.Services == ServicesMissing:
		return withdrawRoute(Waiting, f.ServicesReason)
	case f.IsDegraded || f.IsWithdrawn:
		return withdrawRoute(Degraded, cmp.Or(f.DegradedReason, ReasonRecovering))
	case f.Services == ServicesWithoutServer:
		return withdrawRoute(Joining, f.ServicesReason)
	case f.FirstProbeFailure != "":
		return withdrawRoute(Joining, f.FirstProbeFailure)
	case f.IsSyncdCutOff && !isStarting:
		return withdrawRoute(Degraded, ReasonCutOff)
	case f.HasGivenWayInVain:
		return Decision{State: Ready, Preferred: Add}
	case f.Syncd == SyncdUnasked:
		return f.letRouteExpire(Joining, "asking syncd")
	case f.Syncd == SyncdStopping:
		return f.decideWithoutSyncd("syncd is stopping")
	case f.Syncd == SyncdSilent && f.WasReady:
		return f.decideWithoutSyncd("syncd does not answer")
	case f.Syncd == SyncdSilent:
		return f.letRouteExpire(Joining, "syncd does not answer")
	case f.Syncd == SyncdUnsynced:
		// A syncd that restarts finds its connections in the kernel, and is soon synced again.
		return f.letRouteExpire(Joining, "syncd is not synced yet")
	case f.Syncd == SyncdAwaited && isStarting:
		return withdrawRoute(Joining, "no syncd answers yet")
	case f.awaitsTracker():
		return f.letRouteExpire(Joining, f.PendingTracker)
	case f.IsProbePending && !f.WasReady:
		return f.letRouteExpire(Joining, "waiting for the first probe")
	case f.StartObstacle != "" && isStarting:
		return withdrawRoute(Joining, f.StartObstacle)
	case f.HasSyncdFailedLately && !f.HasPreferredRoute:
		return withdrawRoute(Degraded, ReasonRecovering)
	case f.MayLackConnections && !f.HasPreferredRoute:
		return withdrawRoute(Joining, ReasonRestoring)
	}
	return Decision{State: Ready, Preferred: Add}
}

func (f *Facts) awaitsTracker() bool { return f.PendingTracker != "" && !f.WasReady }

func withdrawRoute(state State, reason string) Decision {
	return Decision{State: state, Reason: reason, Preferred: Remove}
}

// letRouteExpire keeps a preferred route until it expires, and creates none.
func (f *Facts) letRouteExpire(state State, reason string) Decision {
	if f.HasPreferredRoute {
		state = Ready
	}
	return Decision{State: state, Reason: reason, Preferred: Leave}
}

// decideWithoutSyncd gives way at once if that is possible. Mirrored flows lose nothing by a move, but
// each new one would be lost when the route expires.
func (f *Facts) decideWithoutSyncd(reason string) Decision {
	if f.CanLeaveFlowsToOthers {
		return withdrawRoute(Degraded, reason)
	}
	return f.letRouteExpire(Degraded, reason)
}

func (f *Facts) decideLastResort() Action {
	switch {
	case !f.LastResort || f.IsWithdrawn || f.Services == ServicesMissing:
		return Remove
	case f.Services == ServicesUnread || f.awaitsTracker():
		return Leave
	}
	return Add
}

func (f *Facts) decideLocal() Action {
	switch f.Services {
	case ServicesMissing:
		return Remove
	case ServicesUnread:
		return Leave
	}
	return Add
}
