package prober

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"saru/internal/kernel/nftable"
	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/host/tcpconns"
	"saru/internal/saru/settings"
)

// noticesArriveWithin is how long after its start a director may lack the others' notices.
const noticesArriveWithin = 5 * time.Second

// An ownServer is what is known of the named servers on this director.
type ownServer struct {
	observer proberules.ServerObserver
	proberules.ServerState
	// hasBacklog means that connections waited for a server at the last look, and isBusy that they did at
	// the one before too.
	hasBacklog, isBusy bool
	// awaitsNotices means that a starting director does not know yet whether it needs a listener.
	awaitsNotices bool
	// leavesClients means that the director leaves its clients to one that has a missing listener.
	leavesClients bool
	reported      fault.Fault
}

// observeServer looks at the listeners of the named services, and compares them with the other directors'.
func (m *Monitor) observeServer(reportSets map[string]reportSet) {
	r := proberules.ServerReading{
		HasClients: m.hasClients(), HasSingleOwner: m.settings.Mode.HasSingleOwner(),
		IsStarting: m.cfg.Programs.IsStarting(), HasNATRules: sync.OnceValue(nftable.HasNATRules),
	}
	lacksNotices := len(reportSets) == 1
	for name, set := range reportSets {
		switch {
		case name == m.ownName:
		case set.isEmpty():
			lacksNotices = true
		default:
			r.Peers = append(r.Peers, set.notes.notice)
		}
	}
	hasBacklog, mayNeedListener := false, false
	for _, v := range m.named {
		found, err := tcpconns.FindListener(v, m.settings.VIPs)
		if err != nil {
			m.log.Debug("cannot look for a listener", "service", v, "err", err)
			if v.IsUDP {
				// The kernel may lack only the option for UDP.
				continue
			}
			return
		}
		l := proberules.Listener{Service: v.String(), IsListening: found.Addr.IsValid(), IsUDP: v.IsUDP, IsTracked: m.cfg.IsTracked(v)}
		if !l.IsListening {
			l.IsAnswered = m.isAnsweredAnywhere(v)
			l.MayStartAtTakeover = r.HasSingleOwner && m.mayStartAtTakeover(v)
			mayNeedListener = mayNeedListener || !l.MayStartAtTakeover
		}
		r.Listeners = append(r.Listeners, l)
		hasBacklog = hasBacklog || found.HasBacklog
	}
	s := &m.server
	hadAbsent, absentSince := s.HasAbsent, s.AbsentSince
	s.ServerState = s.observer.Update(m.now(), r)
	if s.HasAbsent != hadAbsent || s.AbsentSince != absentSince {
		// If the others have just lost their servers too, they must not take this director for a better one.
		m.publishReports()
	}
	s.isBusy = hasBacklog && s.hasBacklog
	s.hasBacklog = hasBacklog
	s.awaitsNotices = mayNeedListener && lacksNotices && !r.HasClients && m.now() < noticesArriveWithin
	switch {
	case !s.IsWorseThanPeer || !m.mayGiveShareAway.Load():
		s.leavesClients = false
	case !r.HasClients || !m.areTrackersDecidingOnServer():
		s.leavesClients = true
	}
}

func (m *Monitor) areTrackersDecidingOnServer() bool {
	return m.cfg.AreTrackersDeciding(m.startedAt.Add(m.server.AbsentSince))
}

// mayStartAtTakeover reports whether a standby may get the listener of a service with the share. A
// program of the operator may start the server. And BIND and dnsmasq bind each address as it appears. On
// other ports, a listener at the director's own address is more likely the backend of a dead proxy.
func (m *Monitor) mayStartAtTakeover(v settings.Service) bool {
	const dnsPort = 53
	if m.cfg.Programs.MayStartServer() {
		return true
	}
	if m.settings.OwnerNetwork == nil || v.Port != dnsPort {
		return false
	}
	v.Addr = m.settings.BindAddr.Addr()
	// After an error nothing speaks for a name server.
	found, _ := tcpconns.FindListener(v, nil)
	return found.Addr.IsValid()
}

// reportServer reports the services without a listener. failedAsOwner has those that this director
// lacked when it last had the share, if it stays out for that.
func (m *Monitor) reportServer(ctx context.Context, failedAsOwner []string) {
	s := &m.server
	f := fault.Fault{Source: fault.SourceListener}
	switch {
	case len(failedAsOwner) > 0:
		f = DescribeMissingListeners(failedAsOwner)
		f.Harm = fault.HarmTotal
	case len(s.Missing) > 0:
		f = DescribeMissingListeners(s.Missing)
		if s.leavesClients {
			f.Harm = fault.HarmTotal
		}
	case s.awaitsNotices && m.mayGiveShareAway.Load():
		f.JoinRule = fault.JoinIfAlone
		f.Message = "waiting to learn whether its server listens, like those of the other directors"
		f.IsHiddenFromStatus = true
	}
	if f != s.reported {
		s.reported = f
		m.cfg.Engine.SetFault(ctx, f)
	}
}

// DescribeMissingListeners returns the warning that no server listens for some services, which are
// results of settings.Service.String.
func DescribeMissingListeners(services []string) fault.Fault {
	f := fault.Fault{
		Source: fault.SourceListener, FailsClients: true, About: fault.NewNames(fault.SelectListed(services, len(services))...),
		Impact: "clients that reach it are refused", Remedy: "start the server on that director",
		Message: "no server listens on its TCP port " + fault.List(services, len(services)),
	}
	if slices.ContainsFunc(services, func(s string) bool { return strings.Contains(s, ":") }) {
		f.Message = "no server listens at " + fault.List(services, len(services))
	}
	return f
}

// lacksListenerAt reports whether the listener of a probed service is known to be missing here.
func (m *Monitor) lacksListenerAt(addr netip.AddrPort) bool {
	return slices.ContainsFunc(m.named, func(v settings.Service) bool {
		return v.Covers(addr) && slices.Contains(m.server.Missing, v.String())
	})
}

// awaitsTrackers reports whether the operator's trackers decide on probes that have failed since that
// time. A director that does not answer at all has another fault than its server.
func (m *Monitor) awaitsTrackers(view proberules.View, since time.Time) bool {
	if view == proberules.ViewSilent {
		return false
	}
	return m.server.HasTrackedAbsent || m.cfg.AreTrackersDeciding(since)
}
