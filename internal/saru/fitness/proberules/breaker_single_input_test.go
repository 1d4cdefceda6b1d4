package proberules

import (
	"slices"
	"time"
)

// An observedBreaker has its ServerObserver beside it, as in the daemon.
type observedBreaker struct {
	SingleModeBreaker
	server ServerObserver
}

// An ownerInput has the fields of a SingleModeInput and of a ServerReading.
type ownerInput struct {
	Name                                                                   string
	Directors                                                              []SingleModeDirector
	ReportsByPath                                                          []map[string]Report
	ProbeInterval                                                          time.Duration
	Listener                                                               ListenerState
	MayStartServer, HasOnlyResources, IsStartingServer, AreProgramsStopped bool
	HasOtherFault, HasFirewallChanged                                      bool
	// DoesNoClientFail means that nothing confirms failed probes.
	DoesNoClientFail bool
}

func (b *observedBreaker) Update(now time.Duration, in ownerInput) (state OwnerState, mustNotFailBack bool) {
	b.server.Update(now, ServerReading{
		Listener: in.Listener, MayStartServer: in.MayStartServer, HasOnlyResources: in.HasOnlyResources,
		IsStartingServer: in.IsStartingServer, AreProgramsStopped: in.AreProgramsStopped,
		HasClients: slices.ContainsFunc(in.Directors, func(d SingleModeDirector) bool { return d.Name == in.Name && d.HasShare }),
	})
	return b.SingleModeBreaker.Update(now, SingleModeInput{
		Name: in.Name, Directors: in.Directors, ReportsByPath: in.ReportsByPath, ProbeInterval: in.ProbeInterval, Server: b.server,
		HasOtherFault: in.HasOtherFault, HasFirewallChanged: in.HasFirewallChanged, DoFailuresCount: !in.DoesNoClientFail,
	})
}
