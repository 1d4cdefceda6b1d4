package prober

import (
	"context"
	"slices"
	"time"

	"saru/internal/kernel/nftable"
	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/proberules"
	"saru/partition"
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
	// mayMissProbes means that the division leaves the other directors no choice of whom they probe.
	mayMissProbes bool
	// peers has the notices that have arrived, and lacksNotices means that some or all have not.
	peers        []proberules.OwnerNotice
	lacksNotices bool
}

func (g *ownServerGate) update(now time.Duration, in ownServerInput) {
	for _, peer := range in.peers {
		// A server that the peer's programs have started is no better than one that ours may start.
		isComparable := peer.ListensWithoutPrograms || !in.server.MayStartServer
		if peer.IsListening && isComparable {
			g.peerListensUntil = now + noticeLifetime
		}
	}
	switch {
	case in.server.Listener != proberules.NotListening:
		g.state = gateOpen
	case in.server.HasClients:
		g.state = g.decideWithClients(now, &in)
	default:
		g.state = g.decideWithoutClients(now, &in)
	}
}

// decideWithoutClients returns the state of a director that has neither a listener nor clients.
func (g *ownServerGate) decideWithoutClients(now time.Duration, in *ownServerInput) gateState {
	doesPeerListen := now < g.peerListensUntil
	switch {
	case doesPeerListen && !in.mayUseDNAT:
		return gateClosed
	case doesPeerListen && now < lateServerTime:
		return gateWaiting
	case in.lacksNotices && now < noticeLifetime:
		return gateWaiting
	}
	return gateOpen
}

// decideWithClients returns the state of a director that has clients, but no listener.
func (g *ownServerGate) decideWithClients(now time.Duration, in *ownServerInput) gateState {
	isPeerBetter := now < g.peerListensUntil && !in.mayUseDNAT
	isDead := g.isServerDead(in)
	switch {
	case g.state == gateClosed && !in.mayUseDNAT:
		return gateClosed
	case isPeerBetter && !in.server.HasListened:
		return gateClosed
	case isPeerBetter && isDead:
		return gateClosed
	case isDead, in.hasNeverServed():
		return gateRefusing
	}
	return gateOpen
}

// hasNeverServed reports whether the server has not started, and probes cannot be relied on to find that.
func (in *ownServerInput) hasNeverServed() bool {
	mayServeOtherwise := in.mayUseDNAT || in.areProbesAccepted
	return in.mayMissProbes && !mayServeOtherwise && in.server.MissedFor() >= proberules.ServerStartTime
}

// isServerDead reports whether the server has stopped for too long, and nothing answers in its place.
func (g *ownServerGate) isServerDead(in *ownServerInput) bool {
	tolerance := proberules.ServerStartTime
	if len(in.peers) == 0 || g.state == gateRefusing {
		// Nobody probes the last director.
		tolerance = proberules.ServerRestartTime
	}
	return in.server.HasStopped() && in.server.AbsentFor() >= tolerance && !in.areProbesAccepted
}

// updateOwnServerGate updates the gate, and reports its fault. own has this director's assessments.
func (m *Monitor) updateOwnServerGate(ctx context.Context, reportSets map[string]reportSet, own []proberules.Assessment) {
	if m.settings.UsesIPVS {
		return
	}
	in := ownServerInput{server: m.namedServer(), mayMissProbes: m.settings.HashedField&partition.SrcPort == 0}
	in.areProbesAccepted = slices.ContainsFunc(own, func(a proberules.Assessment) bool {
		return a.View == proberules.ViewServing || a.View == proberules.ViewDoubtful
	})
	for name, set := range reportSets {
		switch {
		case name == m.ownName:
		case set.isEmpty():
			in.lacksNotices = true
		default:
			in.peers = append(in.peers, set.notes.notice)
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
		f.JoinRule = fault.JoinIfAlone
		f.Message = "waiting to learn whether its server listens, like those of the other directors"
		f.IsHiddenFromStatus = true
		return f
	default:
		return f
	}
	describeMissingListener(&f, ports)
	return f
}
