package routedmode

import (
	"context"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/fault"
	"saru/internal/saru/mode/drain"
	"saru/internal/saru/verdict"
	"saru/membership"
)

const remedyForMissingRoute = "see whether the routers have the other directors' routes: look at their import filters, and at the export with 'saru routes'"

// watchStrandedClients reports that a director got the clients' packets until it had gone, and that no
// director has got any since. A BGP session does not show that the router accepts its route.
func (m *Mode) watchStrandedClients(ctx context.Context) error {
	var known, suspected drain.Stranded
	for shown := ""; task.AwaitNextPeriod(ctx, time.Second); {
		snap, err := m.Engine.Snapshot(ctx)
		if err != nil {
			break // The call fails only when ctx has ended.
		}
		f := fault.Fault{Source: fault.SourceRouters, Subject: fault.SubjectStranded}
		if name := m.findStranded(ctx, &suspected, snap.Members[1:], m.suspectMisdirection); name != "" {
			f.Impact = fault.ImpactOfUnprovenRoute
			f.Message = name + " had the clients until it had gone, and no packet has ever come here"
			f.Remedy = remedyForMissingRoute
		}
		if name := m.findStranded(ctx, &known, snap.Members[1:], m.Reports.ReportOf); name != "" {
			f.FailsClients = true
			f.Impact = fault.ImpactOnAllClients
			f.Message = "packets came only to " + name + " until it had gone, so the routers have no other route"
			f.Remedy = remedyForMissingRoute
		}
		if f.Message != shown {
			shown = f.Message
			m.Engine.SetFault(ctx, f)
			m.Reports.RequestRenewal()
		}
	}
	return nil
}

// findStranded returns a director that has gone, and whose clients have reached no other since. It returns "" if there is none.
func (m *Mode) findStranded(ctx context.Context, s *drain.Stranded, peers []membership.MemberInfo, reportOf func(string) *verdict.Report) (name string) {
	for _, d := range s.Update(time.Now(), peers, reportOf) {
		now, lastPacketAt, err := m.readTraffic()
		switch {
		case err != nil || lastPacketAt.After(d.At.Add(-time.Second)) || m.surveyOthers(ctx).clients > 0:
			s.Forget(d.Director)
		case now.Sub(d.At) >= drain.AlarmDelay:
			name = d.Director
		}
	}
	return name
}

// suspectMisdirection stands in for a director's report, and takes its clients for misdirected while this director
// has never had a packet. If they happen to pause during its stop, nothing else hints at a route that the routers reject.
func (m *Mode) suspectMisdirection(name string) *verdict.Report {
	r := m.Reports.ReportOf(name)
	if r == nil {
		return nil
	}
	m.trafficMu.Lock()
	defer m.trafficMu.Unlock()
	// A floating address brings all clients to one director on purpose.
	if r.Route == nil || r.Route.Clients == 0 || m.traffic.Packets > 0 || m.Settings.Start.ElectsOwner() {
		return &verdict.Report{}
	}
	return &verdict.Report{Misdirected: &verdict.Misdirected{}}
}
