package clientpath

import (
	"context"

	"saru/health"
)

// TestsNATSource reports whether a path check is for a server under full NAT. Its source is then the
// virtual address, from which the clients' packets come.
func TestsNATSource(p *health.TargetCheck) bool { return p.Check.Source == p.Service.Addr.Addr() }

// testNATSource fails a server that has the source of full NAT, as one does that was set up for direct
// routing. A packet from that source cannot show it, because the answer would reach only the active
// director. So the test is a ping to the source, which the server cannot forward. All other faults
// are left to the ordinary checks.
//
// BUG(fullnat): A server whose firewall or routes shut out only that source passes all checks. To find
// it, the active director would have to test it alone, and outvote the standbys.
func (r *checkRun) testNATSource(ctx context.Context) (Fault, error) {
	if fault, err := r.lookUpRoute(ctx); fault != "" || err != nil || r.route.isLocal || !r.isServerOnLink() {
		return "", err
	}
	if err := r.prepareFlowsAndSockets(ctx); err != nil {
		return "", err
	}
	if err := r.forwardToServer(r.flowToVIP.echoRequest(r.randomToken)); err != nil {
		return "", err
	}
	if r.awaitEvidence(ctx, sawEchoReplyFromVIP, r.Check.Timeout/sendRoundsPerCheck) {
		return HasSourceOfFullNAT, nil
	}
	return "", ctx.Err()
}
