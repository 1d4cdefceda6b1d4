package preflight

import "saru/internal/saru/settings"

// DescribeGatewayLimits names what the directors cannot do for their real servers if all of them are
// the gateway at once, and otherwise returns "". A reply from a service's port goes to the director
// that IPVS needs, which need not be the one that has seen the request. And no director admits a
// frame to the shared MAC for another host.
func DescribeGatewayLimits(shares []*settings.Share) string {
	for _, s := range shares {
		if s.RealServerSide != nil && !s.Mode.HasSingleOwner() {
			return "while all directors serve NAT, routes through a virtual IP fail, and so do port forwards (DNAT) and routed connections " +
				"to a server's port that a service uses too; other port forwards need the first virtual IP, " +
				"and other routed connections a director's own address and no stateful or masquerading rule; " +
				"if you need more, run 'saru init' with --mode single --force"
		}
	}
	return ""
}
