package routedmode

import (
	"context"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/fault"
	"saru/internal/saru/mode/drain"
)

const remedyForMissingRoute = "see whether the routers have the other directors' routes: look at their import filters, and at the export with 'saru routes'"

// watchStrandedClients reports that a director got the clients' packets until it had gone, and that no
// director has got any since. A BGP session does not show that the router accepts its route.
func (m *Mode) watchStrandedClients(ctx context.Context) error {
	var stranded drain.Stranded
	for shown := ""; task.AwaitNextPeriod(ctx, time.Second); {
		snap, err := m.Engine.Snapshot(ctx)
		if err != nil {
			break // The call fails only when ctx has ended.
		}
		f := fault.Fault{Source: fault.SourceRouters, Subject: fault.SubjectStranded}
		for _, d := range stranded.Update(time.Now(), snap.Members[1:], m.Reports.ReportOf) {
			now, lastPacketAt, err := m.readTraffic()
			switch {
			case err != nil || lastPacketAt.After(d.At) || m.surveyOthers(ctx).clients > 0:
				stranded.Forget(d.Director)
			case now.Sub(d.At) >= drain.AlarmDelay:
				f.FailsClients = true
				f.Impact = fault.ImpactOnAllClients
				f.Message = "packets came only to " + d.Director + " until it had gone, so the routers have no other route"
				f.Remedy = remedyForMissingRoute
			}
		}
		if f.Message != shown {
			shown = f.Message
			m.Engine.SetFault(ctx, f)
			m.Reports.RequestRenewal()
		}
	}
	return nil
}
