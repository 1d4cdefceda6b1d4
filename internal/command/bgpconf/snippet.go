package bgpconf

import (
	"fmt"
	"strings"

	"saru/internal/saru/settings"
)

// extraHops is how much longer the path of the last resort is. A detour through five tiers of
// routers has four more hops than the direct path.
const extraHops = 5

// BIRD returns the snippet for BIRD 2 and 3. ownAS is the directors' AS number. With 0 the path of
// the last resort is not lengthened, as internal peers require: they would see a loop.
func BIRD(ownAS uint32) string {
	prepend := "\t# With external peers, lengthen the path too: saru routes bird --as NUMBER\n"
	if ownAS != 0 {
		prepend = strings.Repeat(fmt.Sprintf("\tbgp_path.prepend(%d);\n", ownAS), extraHops)
	}
	return fmt.Sprintf(birdFormat, settings.FitInterface, settings.LastResortInterface, prepend)
}

// FRR returns the snippet for FRRouting. ownAS is as for BIRD.
func FRR(ownAS uint32) string {
	prepend := " ! With external peers, lengthen the path too: saru routes frr --as NUMBER\n"
	if ownAS != 0 {
		prepend = " set as-path prepend" + strings.Repeat(fmt.Sprintf(" %d", ownAS), extraHops) + "\n"
	}
	return fmt.Sprintf(frrFormat, settings.FitInterface, settings.LastResortInterface, prepend)
}

// Both preferences are above 240, which a direct protocol of the operator has by default.
const birdFormat = `# Exports the addresses of saru's mode routed. Include this file in bird.conf, which also needs:
#
#   router id OWN-ADDRESS;   # by default it may be a virtual IP, which all directors have
#   protocol device {}
#   protocol bfd { interface "*" { interval 100 ms; multiplier 3; }; }
#
# and in each "protocol bgp":
#
#   bfd on;                  # without it, a dead director gets packets until the hold time ends
#   graceful restart off;    # with it, the router keeps the route of a dead director
#   error wait time 1, 5;    # by default, a director stays away for 60 s or more after a failure
#   multihop; source address OWN-ADDRESS;   # only for a peer in another subnet
#   ipv4 { import none; export filter saru; };
#   ipv6 { import none; export filter saru; };
#
# The router needs BFD too, and must spread flows over equal paths (ECMP).
# For OSPF instead of BGP, put the same "export filter saru" into "protocol ospf".
# Do not export saru_fit and saru_last to a "protocol kernel".
protocol direct saru_fit { interface "%s"; ipv4 { preference 250; }; ipv6 { preference 250; }; }
protocol direct saru_last { interface "%s"; ipv4 { preference 245; }; ipv6 { preference 245; }; }

filter saru {
	if proto = "saru_fit" then {
		bgp_origin = ORIGIN_IGP;
		ospf_metric2 = 20;
		accept;
	}
	if proto != "saru_last" then reject;
	# The last resort: routers use it only while no director is fit.
	ospf_metric2 = 10000;
	bgp_med = 10000;
	bgp_origin = ORIGIN_INCOMPLETE;
	bgp_community.add((65535, 0)); # GRACEFUL_SHUTDOWN
%s	accept;
}
`

// FRR has one metric for OSPF and for BGP's MED, and without "set metric" takes that of the address.
// Routers share flows only between routes with the same metric, so BIRD's snippet has FRR's values.
// ospfd takes 0 for its default, which is 20.
const frrFormat = `! Exports the addresses of saru's mode routed. Add these lines to frr.conf. Set bgpd=yes and
! bfdd=yes in /etc/frr/daemons. frr.conf also needs:
!
!   bfd
!    profile saru
!     receive-interval 100
!     transmit-interval 100
!     detect-multiplier 3
!
! and under "router bgp", for each PEER:
!
!    bgp router-id OWN-ADDRESS
!    bgp graceful-restart-disable
!    neighbor PEER bfd
!    neighbor PEER bfd profile saru
!    neighbor PEER timers connect 5
!
! and there under "address-family ipv4 unicast" and "address-family ipv6 unicast":
!
!     redistribute connected route-map saru
!     neighbor PEER activate
!
! A peer in another subnet needs "neighbor PEER ebgp-multihop" and "neighbor PEER update-source
! OWN-ADDRESS", and "ip nht resolve-via-default" if only the default route leads there.
! External peers need a route-map "out" that permits these routes, or "no bgp ebgp-requires-policy".
! Without BFD, a dead director gets packets until the hold time ends. With graceful restart, the
! router keeps its route. The router needs BFD too, and must spread flows over equal paths (ECMP).
! Without a router-id, FRR may take a virtual IP, which all directors have.
! For OSPF instead of BGP, put the same "redistribute" line under "router ospf".
! Do not put the addresses on lo as well: FRR would export none of them.
route-map saru permit 10
 match interface %s
 set origin igp
 set metric 0
exit
! The last resort: routers use it only while no director is fit.
route-map saru permit 20
 match interface %s
 set origin incomplete
 set metric 10000
 set community graceful-shutdown
%sexit
`
