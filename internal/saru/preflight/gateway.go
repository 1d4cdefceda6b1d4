package preflight

import "saru/internal/saru/settings"

// SharedGatewayLimits names what directors cannot do for their real servers while all of them serve.
// A reply from a service's port goes to the director that IPVS needs, which need not be the one
// that has seen the request. And no director admits a frame to the shared MAC for another host.
const SharedGatewayLimits = "while all directors serve NAT, routes through a virtual address fail, and so do port forwards (DNAT) and routed connections " +
	"to a server's port that a service uses too; other port forwards need the first virtual address, " +
	"and other routed connections a director's own address and no stateful or masquerading rule"

// describeGatewayLimits returns the warning for a share whose directors all are the real servers'
// gateway, or else "".
func describeGatewayLimits(s *settings.Share) string {
	if s.RealServerSide == nil || s.Mode.HasSingleOwner() {
		return ""
	}
	return SharedGatewayLimits + `; if you need more, set share.mode = "single"`
}
