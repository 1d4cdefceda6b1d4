package prober

import (
	"context"
	"slices"
	"time"

	"saru/internal/kernel/nftable"
	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/proberules"
)

// noticeLifetime is how long a notice may take to arrive, after a start or a lapse of gossip.
const noticeLifetime = 5 * time.Second

// lateServerTime is how long a starting director waits for its server, if it may also serve by DNAT.
const lateServerTime = 30 * time.Second

// A gateState is what follows from the director's own server in the active modes.
type gateState uint8

const (
	gateOpen gateState = iota
	// gateWaiting means that a starting director does not know yet whether it needs a listener.
	gateWaiting
	// gateRefusing means that the director's server has stopped, and that no other is known to listen.
	gateRefusing
	// gateClosed means that the director leaves the clients to one whose server listens.
	gateClosed
)

// An ownServerGate keeps a director from taking clients in the active modes while its own server does
// not listen. Clients may also be served without a listener, as by DNAT to a container. So the gate
// closes only while another director's server listens, and lets the probes speak first.
type ownServerGate struct {
	state gateState
	// reported is the fault in effect.
	reported fault.Fault
	// peerListensUntil is the time until which another director's server counts as listening.
	peerListensUntil time.Duration
}

// An ownServerInput is all that an ownServerGate decides by.
type ownServerInput struct {
	server proberules.ServerObserver
	// mayUseDNAT means that the director may serve clients without any listener.
	mayUseDNAT bool
	// areProbesAccepted means that some server answers the other directors here.
	areProbesAccepted bool
	// peers has the notices that have arrived, and lacksNotices means that some or all have not.
	peers        []proberules.OwnerNotice
	lacksNotices bool
}

func (g *ownServerGate) update(now time.Duration, in ownServerInput) {
	for _, peer := range in.peers {
		if peer.IsListening && (peer.ListensWithoutPrograms || !in.server.MayStartServer) {
			g.peerListensUntil = now + noticeLifetime
		}
	}
	g.state = g.nextState(now, &in)
}

func (g *ownServerGate) nextState(now time.Duration, in *ownServerInput) gateState {
	server := &in.server
	doesPeerListen := now < g.peerListensUntil
	isPeerBetter := doesPeerListen && !in.mayUseDNAT
	if server.Listener != proberules.NotListening {
		return gateOpen
	}
	if !server.HasClients {
		switch {
		case isPeerBetter:
			return gateClosed
		case doesPeerListen && now < lateServerTime, in.lacksNotices && now < noticeLifetime:
			return gateWaiting
		}
		return gateOpen
	}
	tolerance := proberules.ServerStartTime
	if len(in.peers) == 0 || g.state == gateRefusing {
		// Nobody probes the last director.
		tolerance = proberules.ServerRestartTime
	}
	isDead := server.HasStopped() && server.AbsentFor() >= tolerance && !in.areProbesAccepted
	switch {
	case g.state == gateClosed && !in.mayUseDNAT, isPeerBetter && (isDead || !server.HasListened):
		return gateClosed
	case isDead:
		return gateRefusing
	}
	return gateOpen
}

// updateOwnServerGate updates the gate, and reports its fault. own has this director's assessments.
func (m *Monitor) updateOwnServerGate(ctx context.Context, reportSets map[string]reportSet, own []proberules.Assessment) {
	if m.settings.UsesIPVS {
		return
	}
	in := ownServerInput{server: m.namedServer()}
	in.areProbesAccepted = slices.ContainsFunc(own, func(a proberules.Assessment) bool {
		return a.View == proberules.ViewServing || a.View == proberules.ViewDoubtful
	})
	for name, set := range reportSets {
		switch {
		case name == m.ownName:
		case set.isEmpty():
			in.lacksNotices = true
		default:
			in.peers = append(in.peers, proberules.ParseOwnerNotice(set.causeLetters))
		}
	}
	in.lacksNotices = in.lacksNotices || len(in.peers) == 0
	g := &m.ownServerGate
	in.mayUseDNAT = in.server.Listener == proberules.NotListening && !in.server.HasListened && nftable.HasNATRules()
	g.update(m.now(), in)
	if !m.mayGiveShareAway.Load() && g.state != gateRefusing {
		g.state = gateOpen
	}
	if f := g.describeFault(m.settings.ProbePorts); f != g.reported {
		g.reported = f
		m.cfg.Engine.SetFault(ctx, f)
	}
}

// describeFault returns the gate's fault, which has no message if there is none.
func (g *ownServerGate) describeFault(ports []uint16) fault.Fault {
	f := fault.Fault{Source: fault.SourceListener}
	switch g.state {
	case gateClosed:
		f.Harm = fault.HarmTotal
	case gateRefusing:
		f.Harm = fault.HarmUnproven
	case gateWaiting:
		// This is no outage, since the directors may all serve without a listener.
		f.JoinRule, f.Message = fault.JoinIfAlone, "waiting to learn whether its server listens, like those of the other directors"
		f.IsHiddenFromStatus = true
		return f
	default:
		return f
	}
	describeMissingListener(&f, ports)
	return f
}
