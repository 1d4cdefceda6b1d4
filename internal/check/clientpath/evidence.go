package clientpath

import (
	"context"
	"time"

	"saru/internal/base/task"
)

// evidence is a bit set of the kinds of answers that one run of a path check has received.
type evidence uint32

const (
	// The first four are answers for the virtual address: a SYN-ACK, a reset, an echo reply,
	// and an ICMP error about a UDP datagram.
	sawSYNACKFromVIP evidence = 1 << iota
	sawResetFromVIP
	sawEchoReplyFromVIP
	sawUDPRejectedAtVIP

	// sawAnswerFromServerAddr means that the server answers at its own address.
	sawAnswerFromServerAddr
	// sawAnswerThroughTunnel means that the server answers at its own address through the tunnel.
	sawAnswerThroughTunnel
	// sawTunnelRejected means that the server rejects the tunnel with an ICMP error.
	sawTunnelRejected
	// sawNeighbourReplyForVIP means that the server answers ARP or a solicitation for the virtual
	// address.
	sawNeighbourReplyForVIP
	// sawARPProbeReplyForVIP means that the server also answers an ARP probe for the virtual address,
	// which a proxy does not.
	sawARPProbeReplyForVIP
	// sawTCPAnswerFromOtherMAC means that a SYN which the server may have forwarded was answered
	// from another MAC. That is a director's, or that of a router on the server's way back.
	sawTCPAnswerFromOtherMAC
	// sawSYNACKToNATSource means that the server answers the source of full NAT.
	sawSYNACKToNATSource

	sawTCPAnswerFromVIP = sawSYNACKFromVIP | sawResetFromVIP
	sawAnyAnswerFromVIP = sawTCPAnswerFromVIP | sawEchoReplyFromVIP
)

// recordAnswer turns an answer into evidence. A packet socket calls it.
func (r *checkRun) recordAnswer(a answer) {
	var e evidence
	switch toVirtual := a.probedAddr == r.Service.Addr.Addr(); {
	case a.kind == answerARPRequest:
		// The arpWatch records it.
	case a.kind == answerNeighbourReply:
		e = sawNeighbourReplyForVIP
	case a.kind == answerARPProbeReply:
		e = sawNeighbourReplyForVIP | sawARPProbeReplyForVIP
	case a.kind == answerICMPErrorForUDP && toVirtual:
		e = sawUDPRejectedAtVIP
	case a.kind == answerICMPErrorForTunnel && a.probedAddr == r.serverAddr() && r.Tunnel != nil:
		e = sawTunnelRejected
	case a.kind == answerEchoReply && a.echoedToken == ^r.randomToken:
		e = sawAnswerThroughTunnel | sawAnswerFromServerAddr
	case a.echoedToken != r.randomToken && a.echoedToken != r.secondSequenceNumber():
	case !toVirtual:
		e = sawAnswerFromServerAddr
		r.serverSendingMAC.Store(new(a.lastHopMAC))
		if doubted := r.doubtedAnswer.Load(); doubted != nil {
			r.recordAnswer(*doubted)
		}
	case r.mayComeFromAnotherHost(a):
		e = sawTCPAnswerFromOtherMAC
		r.doubtedAnswer.Store(new(a))
	case a.kind == answerSYNACK:
		e = sawSYNACKFromVIP
	case a.kind == answerTCPReset:
		e = sawResetFromVIP
	case a.kind == answerEchoReply:
		e = sawEchoReplyFromVIP
	}
	r.seenEvidence.Or(uint32(e))
	task.Wake(r.answerArrived)
}

// mayComeFromAnotherHost reports whether an answer for the virtual address proves nothing about
// the server.
func (r *checkRun) mayComeFromAnotherHost(a answer) bool {
	answersFirstHandshake := a.kind != answerEchoReply && a.echoedToken == r.randomToken
	sendingMAC := r.serverSendingMAC.Load()
	hasServerMAC := a.lastHopMAC == r.route.nextHopMAC || sendingMAC != nil && a.lastHopMAC == *sendingMAC
	return answersFirstHandshake && r.requiresServerMAC.Load() && !hasServerMAC && !r.hasSeen(sawEchoReplyFromVIP)
}

// hasSeen reports whether the run has seen any part of e.
func (r *checkRun) hasSeen(e evidence) bool { return evidence(r.seenEvidence.Load())&e != 0 }

// awaitEvidence waits for any part of e, and reports whether it came.
func (r *checkRun) awaitEvidence(ctx context.Context, e evidence, limit time.Duration) bool {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	for !r.hasSeen(e) {
		select {
		case <-r.answerArrived:
		case <-ctx.Done():
			return false
		case <-timer.C:
			for _, socket := range r.socketsByEtherType {
				socket.deliverQueuedAnswers()
			}
			return r.hasSeen(e)
		}
	}
	return true
}

// vipClaimFault returns the way in which the server claims the virtual address, if it does.
func (r *checkRun) vipClaimFault() Fault {
	switch {
	case r.hasSeen(sawARPProbeReplyForVIP), !r.sendsNeighbourQuery && r.isARPRateLimited() && r.prober.arpLimiter.serverClaimsVIP(r.vipClaimKey()):
		return AnswersARPForVIP
	case r.hasSeen(sawNeighbourReplyForVIP) && r.Service.Addr.Addr().Is6():
		return AnswersSolicitationsForVIP
	case r.prober.hasRecentARPRequest(r.vipClaimKey(), arpFaultHoldIntervals*r.Check.Interval):
		return SendsARPFromVIP
	}
	return ""
}

// diagnose derives the server's fault from the answers received, or returns "" for a healthy
// server. A server that answers ARP for the virtual address is reported first, since it draws
// away the other servers' clients. That is harmless on a LAN that only leads to the servers,
// because no client asks for the address there.
func (r *checkRun) diagnose() Fault {
	if fault := r.vipClaimFault(); fault != "" && !r.addressOnClientsLAN().IsValid() {
		return fault
	}
	is4 := r.Service.Addr.Addr().Is4()
	switch {
	case r.hasSeen(sawSYNACKFromVIP) && r.testsTCPPort():
		return ""
	case r.hasSeen(sawResetFromVIP) && r.testsTCPPort(), r.hasSeen(sawUDPRejectedAtVIP):
		return NotListening
	case r.hasSeen(sawAnyAnswerFromVIP) && r.testsTCPPort():
		return PortFiltered
	case r.hasSeen(sawAnyAnswerFromVIP):
		return ""
	case r.hasSeen(sawAnswerThroughTunnel):
		return LacksVirtualAddress
	case r.hasSeen(sawTunnelRejected):
		return LacksTunnel
	case !r.hasSeen(sawAnswerFromServerAddr) && r.testsTCPPort():
		return NoAnswer
	case !r.hasSeen(sawAnswerFromServerAddr):
		// The server's firewall may admit nothing but the service, and UDP need not answer.
		return ""
	case r.Tunnel != nil && is4:
		return NoAnswerThroughTunnel4
	case r.Tunnel != nil:
		return NoAnswerThroughTunnel6
	case !r.isServerOnLink():
		return BehindRouter
	}
	return LacksVirtualAddress
}
