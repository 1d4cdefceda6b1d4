package clientpath

import (
	"context"
	"time"

	"saru/internal/task"
)

// evidence is a bit set of the kinds of answers that one run of a path check has received.
type evidence uint32

const (
	// The first four are answers for the virtual address: a SYN-ACK, a reset, an echo reply,
	// and an ICMP error about a UDP datagram.
	portAccepts evidence = 1 << iota
	portResets
	addressEchoes
	datagramRejected

	// serverAnswers means that the server answers at its own address.
	serverAnswers
	// tunnelWorks means that the server answers at its own address through the tunnel.
	tunnelWorks
	// tunnelRefused means that the server rejects the tunnel with an ICMP error.
	tunnelRefused
	// addressClaimed means that the server answers ARP or a solicitation for the virtual
	// address.
	addressClaimed
	// addressDefended means that the server also answers an ARP probe for the virtual address,
	// which a proxy does not.
	addressDefended

	portAnswers    = portAccepts | portResets
	addressAnswers = portAnswers | addressEchoes
)

// recordAnswer turns an answer into evidence. A packet socket calls it.
func (r *checkRun) recordAnswer(a answer) {
	var e evidence
	switch toVirtual := a.target == r.Service.Addr.Addr(); {
	case a.kind == kindARPRequest:
		r.prober.lastARPRequests.Store(a.answerKey, time.Now())
	case a.kind == kindNeighbourReply:
		if e = addressClaimed; r.usesARPSchedule() {
			r.prober.arp.scheduleRechecks(a.answerKey)
		}
	case a.kind == kindARPProbeReply:
		e = addressClaimed | addressDefended
	case a.kind == kindUDPError && toVirtual:
		e = datagramRejected
	case a.kind == kindTunnelError && a.target == r.server() && r.Tunnel != nil:
		e = tunnelRefused
	case a.kind == kindEchoReply && a.token == ^r.token:
		e = tunnelWorks | serverAnswers
	case a.token != r.token:
	case !toVirtual:
		e = serverAnswers
	case a.kind == kindSYNACK:
		e = portAccepts
	case a.kind == kindReset:
		e = portResets
	case a.kind == kindEchoReply:
		e = addressEchoes
	}
	r.seen.Or(uint32(e))
	task.Wake(r.wake)
}

// hasSeen reports whether the run has seen any part of e.
func (r *checkRun) hasSeen(e evidence) bool { return evidence(r.seen.Load())&e != 0 }

// awaitEvidence waits for any part of e, and reports whether it came.
func (r *checkRun) awaitEvidence(ctx context.Context, e evidence, limit time.Duration) bool {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	for !r.hasSeen(e) {
		select {
		case <-r.wake:
		case <-ctx.Done():
			return false
		case <-timer.C:
			for _, socket := range r.sockets {
				socket.flush()
			}
			return r.hasSeen(e)
		}
	}
	return true
}

// claimFault returns the way in which the server claims the virtual address, if it does.
func (r *checkRun) claimFault() Fault {
	switch {
	case r.hasSeen(addressDefended), !r.queriesNeighbour && r.usesARPSchedule() && r.prober.arp.isClaimed(r.claimKey()):
		return AnswersARP
	case r.hasSeen(addressClaimed) && r.Service.Addr.Addr().Is6():
		return AnswersSolicitations
	case r.prober.hasRecentARPRequest(r.claimKey(), holdIntervals*r.Check.Interval):
		return AnnouncesByARP
	}
	return ""
}

// diagnose derives the server's fault from the answers received, or returns "" for a healthy
// server. A server that answers ARP for the virtual address is reported first, since it draws
// away the other servers' clients. That is harmless on a LAN that only leads to the servers,
// because no client asks for the address there.
func (r *checkRun) diagnose() Fault {
	if fault := r.claimFault(); fault != "" && !r.addressOnClientsLAN().IsValid() {
		return fault
	}
	is4 := r.Service.Addr.Addr().Is4()
	switch {
	case r.hasSeen(portAccepts) && r.testsPort("tcp"):
		return ""
	case r.hasSeen(portResets) && r.testsPort("tcp"), r.hasSeen(datagramRejected):
		return NotListening
	case r.hasSeen(addressAnswers) && r.testsPort("tcp"):
		return PortFiltered
	case r.hasSeen(addressAnswers):
		return ""
	case r.hasSeen(tunnelWorks):
		return NoAddress
	case r.hasSeen(tunnelRefused):
		return NoTunnel
	case !r.hasSeen(serverAnswers) && r.testsPort("tcp"):
		return NoAnswer
	case !r.hasSeen(serverAnswers):
		// The server's firewall may admit nothing but the service, and UDP need not answer.
		return ""
	case r.Tunnel != nil && is4:
		return TunnelSilent4
	case r.Tunnel != nil:
		return TunnelSilent6
	case !r.isServerOnLink():
		return BehindRouter
	}
	return NoAddress
}
