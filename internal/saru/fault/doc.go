// Package fault holds the table of a director's faults for one share, and derives the
// director's fitness from it. It has no sockets, no clock and no goroutines.
//
// # A fault's path
//
// The paths are relative to internal/saru, and saru/ stands for that folder itself. The example is a
// share for which IPVS has no service.
//
//	a detector finds the fault                 host/services/readiness.go    WatchReadiness
//	  │ or a value of the status shows it      fault/polled.go               Readings.Faults
//	the engine takes it                        lease/engine/faults.go        SetFault, SetPolledFaults
//	  │
//	the table holds it                         fault/table.go                Table.Set, Table.ReplacePolled
//	  ├─► does it move clients?                fault/effect.go               Fault.Effect
//	  ├─► does the director stay fit?          fault/fitness.go              Table.Fitness
//	  │   if not, its heartbeats say so        lease/engine/faults.go        advertiseFitness
//	each second it goes into the report        saru/status_verdict.go        makeReport
//	  │ as a problem                           verdict/report.go             Report.AddFaults
//	gossip spreads the report's digest         verdict/reports/exchange.go   Exchange.Publish
//	  │
//	the other directors fetch the report       verdict/reports/exchange.go   Exchange.Fetch
//	  │                                        verdict/inbox.go              Inbox.Add
//	each adds heartbeats and probes            api/verdict.go                NewVerdictInput
//	  │ to the reports                         saru/status_verdict.go        addReports
//	  │
//	and decides on the share                   verdict/decide.go             Decide
//	  ├─► has a fault begun or ended?          verdict/faultlog/recorder.go  Recorder.Update
//	  │   'saru events' shows that
//	GET /status has the verdict on all shares  saru/control_dispatch.go      addShareSummaries
//	  │
//	'saru health' prints it                    api/health.go                 Status.Health
//
// # What must hold
//
//   - All that a director reports of itself comes from the table. Nothing else makes it degraded.
//     Package verdict adds only what follows from comparing directors, such as a missing one.
//   - No detector chooses an effect. A source of [ClassOther] moves no client, whatever it reports.
//   - Table.Fitness is a pure function of the table.
//   - A detector has at most one fault for each subject. Subjects come from the configuration,
//     never from the network, and the lists in [Readings] have limits. So the table is bounded.
//
// # Adding a reason to give a share away
//
// Package handshake already warns of unanswered clients, whatever the cause. A further detector is
// worth its code only if it names a remedy, or can safely move the share.
//
// Add a [Source] with its [Class] to the table in sources.go, and report what the detector has seen:
//
//	engine.SetFault(ctx, fault.Fault{Source: fault.SourceDisk, Harm: fault.HarmLasting, Message: message})
//
// The same call with an empty message clears the fault. Each fault becomes a problem in the
// verdict of all directors (package verdict), under its source's name in sources.go. So keep its
// texts free of ages and counters: each change makes the others fetch this director's report.
//
// # Delays
//
// The table applies the one hysteresis between a fault and the share: see [Effect]. Three
// kinds of delay are elsewhere:
//
//   - A detector decides how much evidence makes a fault, such as two missing ARP replies
//     or a tracker's fall. That depends on what it measures.
//   - The circuit breakers of package proberules time the trials of a director that fails probes.
//     A director without buckets cannot be probed, so only a trial can show that the fault
//     is over. The breaker reports each of its states as a fault, which counts at once.
//   - membership.Core has a hysteresis for the eligibility of all directors. It also covers
//     what only the cluster can know, such as who reaches the most ping nodes. The engine
//     sets it to one heartbeat interval, so that it adds almost nothing.
//
// The operator's weight, a drain and a freeze are orders, not faults.
package fault
