package routedmode

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/host/tcpconns"
	"saru/internal/saru/mode/drain"
	"saru/internal/saru/mode/meter"
	"saru/internal/saru/routedmode/advertise"
	"saru/internal/saru/verdict"
	"saru/membership"
)

// trafficReportInterval is the least time between two changes of the traffic in the report. Each
// change makes all other directors fetch it.
const trafficReportInterval = 4 * time.Second

// reportedTraffic is the traffic as the other directors know it.
type reportedTraffic struct {
	packetsPerSecond uint64
	clients          int
	changedAt        time.Time
}

// readTraffic is the one place that reads the count of the clients' packets. It returns the time of
// the reading, and the latest time at which a packet may have come.
func (m *Mode) readTraffic() (now, lastPacketAt time.Time, err error) {
	m.trafficMu.Lock()
	defer m.trafficMu.Unlock()
	// A drain must see its last packet, whatever else IPVS forwards.
	counts, hasGap, err := m.counter.Read(m.Settings.VIPs(), m.current.Load().State == advertise.Drained)
	// The fast path takes its packets away before the counter sees them.
	counts[meter.Ungrouped] += m.FastPath.ReadStats().Packets
	now = time.Now()
	if hasGap {
		m.uncountedAt = now
	}
	m.traffic.Add(now, &counts)
	if m.uncountedAt.After(m.traffic.LastPacketAt) {
		return now, m.uncountedAt, err
	}
	return now, m.traffic.LastPacketAt, err
}

// watchTraffic reads the packet counter each second until ctx ends, and warns if the routers do
// not do what the route asks of them.
func (m *Mode) watchTraffic(ctx context.Context) error {
	var watch advertise.TrafficWatch
	var sessions advertise.SessionWatch
	sockets := &tcpconns.PortWatcher{Port: advertise.BGPPort}
	othersReady := 0
	var flow drain.Flow
	for reported := (fault.Fault{Source: fault.SourceRouters}); task.AwaitNextPeriod(ctx, time.Second); {
		now, lastPacketAt, err := m.readTraffic()
		state, others := m.current.Load(), m.surveyOthers(ctx)
		if others.ready != othersReady {
			// With another set of routes, the routers may also move flows away from here.
			othersReady = others.ready
			task.Wake(m.handOverRequests)
		}
		if state.State != advertise.Drained || others.ready == 0 {
			flow = drain.Flow{}
		} else if lastPacketAt.After(state.since) {
			flow.Note(lastPacketAt)
		}
		m.isMisdirected.Store(flow.IsLasting(now))
		session := sessions.Judge(now, lastPacketAt, others.speakBGP, sockets)
		m.reportSessions(ctx, sessionView{SessionState: session, peers: sessions.ListPeers(now)}, others, sessions.IsSettled(now))
		f := fault.Fault{Source: fault.SourceRouters}
		switch finding := watch.Judge(advertise.Observation{
			Now: now, LastPacketAt: lastPacketAt, State: state.State, StateBeganAt: state.since, Elects: m.Settings.Start.ElectsOwner(),
			OtherReadyDirectors: others.ready, ClientsOfOthers: others.clients,
		}); {
		case err != nil:
			f.Impact, f.Message = "a drain cannot tell when it is complete", "cannot count the clients' packets: "+err.Error()
		case finding == advertise.ReadyWithoutPackets && !session.IsMissing:
			f.Impact, f.Message = "the routers may not use this director", "it is ready and gets no packets, while others have many clients"
			f.Remedy = "look at its routing daemon's sessions, and at the routers' limit on equal paths"
		case finding == advertise.DrainedWithPackets:
			f.Impact, f.Message = "work on this director would disturb clients", "it is drained, and still gets packets"
			f.Remedy = "check the routing daemon's export with 'saru routes', and the routers' choice of paths"
			if others.ready == 0 {
				f.Remedy = "make another director ready"
			}
		}
		if f != reported {
			reported = f
			m.Engine.SetFault(ctx, f)
		}
	}
	return nil
}

// otherRoutes sums up the routes of the other directors that are heard.
type otherRoutes struct {
	ready, lastResorts, clients int
	// unreported counts those whose report has not come yet.
	unreported int
	// unrouted counts those that would be ready, but have no BGP session.
	unrouted int
	// mirroring counts the ready ones whose syncd hears a peer.
	mirroring int
	// withSyncd counts the ready ones that do not report a lack of their syncd.
	withSyncd int
	// speakBGP means that at least one does.
	speakBGP bool
	// peers has the BGP peers of all, and peersOfReady those of each ready one.
	peers        []verdict.BGPPeer
	peersOfReady [][]verdict.BGPPeer
	// reported counts those whose report has a route, and workingServices lists the services that work on any.
	reported        int
	workingServices []string
}

func (m *Mode) surveyOthers(ctx context.Context) (o otherRoutes) {
	snap, err := m.Engine.Snapshot(ctx)
	if err != nil {
		return o // The share is stopping.
	}
	for _, member := range snap.Members[1:] {
		r := m.Reports.ReportOf(member.Name)
		isPresent := member.Heard && member.State != membership.Left.String()
		if isPresent && r == nil {
			o.unreported++
		}
		if !isPresent || r == nil || r.Route == nil {
			continue
		}
		o.reported++
		o.workingServices = append(o.workingServices, r.Route.WorkingServices...)
		o.clients += r.Route.Clients
		o.speakBGP = o.speakBGP || r.Route.SpeaksBGP
		o.peers = append(o.peers, r.Route.BGPPeers...)
		if r.Route.IsUnrouted {
			if r.Route.IsPreferred {
				o.unrouted++
			}
			continue
		}
		if r.Route.IsPreferred {
			o.ready++
			o.peersOfReady = append(o.peersOfReady, r.Route.BGPPeers)
			if !r.Route.LacksSyncd {
				o.withSyncd++
			}
			if r.Route.SyncdHearsPeer {
				o.mirroring++
			}
		} else if r.Route.IsLastResort {
			o.lastResorts++
		}
	}
	return o
}

// describeOwnRoute describes this director's route.
func (m *Mode) describeOwnRoute() *api.RouteStatus {
	now, state := time.Now(), m.current.Load()
	m.trafficMu.Lock()
	defer m.trafficMu.Unlock()
	st := &api.RouteStatus{
		Route: verdict.Route{
			State: string(state.State), IsPreferred: state.isPreferred(now), IsLastResort: state.HasLastResort, SyncdHearsPeer: m.SyncdMonitor.LastPoll().HearsPeer,
			PacketsPerSecond: uint64(math.Ceil(m.traffic.PacketsPerSecond)), Clients: m.traffic.CountClients(now),
			SpeaksBGP: m.session.SpeaksBGP, IsUnrouted: m.session.IsUnrouted, BGPPeers: slices.Clone(m.session.peers),
		},
		StateReason: state.Reason, HoldMS: api.Milliseconds(m.loadSettings().Hold), Packets: m.traffic.Packets,
	}
	st.LacksSyncd = m.describeSyncd(now).IsLeaving()
	st.Guard = m.guard.Status()
	probed := m.selfProbe.Load()
	st.Probe = probed.view
	st.WorkingServices = slices.Clone(probed.working)
	if st.IsPreferred {
		st.LifetimeLeftMS = api.Milliseconds(state.ExpiresAt.Sub(now))
	}
	return st
}

// AddToReport adds the route. Its traffic follows only large changes.
func (m *Mode) AddToReport(report *verdict.Report, st *api.Status) {
	r := st.Share.Route.Route
	m.trafficMu.Lock()
	defer m.trafficMu.Unlock()
	differs := func(a, b float64) bool { return math.Abs(a-b) > max(a, b)/8 }
	old := m.reported
	hasChangedMuch := differs(float64(r.PacketsPerSecond), float64(old.packetsPerSecond)) || differs(float64(r.Clients), float64(old.clients))
	if hasChangedMuch && time.Since(old.changedAt) >= trafficReportInterval {
		m.reported = reportedTraffic{r.PacketsPerSecond, r.Clients, time.Now()}
	}
	r.PacketsPerSecond, r.Clients = m.reported.packetsPerSecond, m.reported.clients
	report.Route = &r
	if m.isMisdirected.Load() {
		report.Misdirected = &verdict.Misdirected{}
	}
}

// AddCounters adds a fresh count of the packets.
func (m *Mode) AddCounters(st *api.Status) *fault.FilterReading {
	_, _, _ = m.readTraffic() // watchTraffic reports an error.
	m.trafficMu.Lock()
	defer m.trafficMu.Unlock()
	st.Share.Route.Packets, st.Filter.AcceptedPackets = m.traffic.Packets, m.traffic.Packets
	return m.Base.AddCounters(st)
}

// AddStatus also gives this director the state of its own route.
func (m *Mode) AddStatus(st *api.Status) {
	m.AddRoutesToStatus(st)
	own := m.describeOwnRoute()
	st.Share.Route = own
	st.State, st.StateReason = api.ProtocolStateFor(own.State), own.StateReason
	if own.State == string(advertise.Ready) {
		// There a reason would mean that the director is cut off.
		st.StateReason = ""
	}
	self := &st.Members[0]
	self.Route = &own.Route
	self.State, self.StateReason = st.State, st.StateReason
}

// AddElectionToVerdictInput tells the verdict which directors are not ready to be elected. The
// status shows only the states of their routes, and a route needs no lease or quorum.
func AddElectionToVerdictInput(s *verdict.Share, members []membership.MemberInfo) {
	unready := []string{membership.Joining.String(), membership.Degraded.String(), membership.Fenced.String()}
	for _, m := range members {
		i := slices.IndexFunc(s.Members, func(v verdict.Member) bool { return v.Name == m.Name })
		if i >= 0 && slices.Contains(unready, m.State) {
			s.Members[i].ElectionObstacle = cmp.Or(m.Why, m.State)
		}
	}
}
