package keepalived

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"

	"saru/internal/base/prefix"
	"saru/internal/checkd/settings"
	"saru/internal/config"
)

const defaultPersistence = 360 * time.Second

func (r *reader) readService(n *statement) {
	for _, server := range append(n.childrenNamed("real_server"), n, n.lastChild("sorry_server")) {
		r.normalizeAddress(server)
	}
	reals := r.realServersOf(n)
	if len(reals) == 0 {
		r.Remarkf(n.at, "a virtual_server without real servers is left out, as in keepalived")
		if sorry, err := netip.ParseAddr(n.lastChild("sorry_server").arg(0)); err == nil {
			r.file.LoneFallbacks = append(r.file.LoneFallbacks, sorry)
		}
		return
	}
	s := &settings.Service{
		SectionOrigin: settings.SectionOrigin{Start: n.at},
		Name:          r.readText(n.lastChild("snmp_name")),
		Quorum:        r.readNumber(n.lastChild("quorum"), 32, 0),
		Hysteresis:    r.readNumber(n.lastChild("hysteresis"), 32, 0),
		FailOpen:      new(false),
		Alerts:        r.readAlerts(n, reals),
	}
	for _, real := range reals {
		s.AddServer(real.at, settings.Server{
			Address:          joinHostPort(real.arg(0), real.arg(1)),
			ForwardingMethod: r.readForward(real.findInherited("lvs_method", "lb_kind")),
			Weight:           r.readWeight(real),
			UpperThreshold:   r.readNumber(real.lastChild("uthreshold"), 31, 0),
			LowerThreshold:   r.readNumber(real.lastChild("lthreshold"), 31, 0),
			Quiesce:          r.isEnabled(real.findInherited("inhibit_on_failure")),
			Checks:           r.readChecks(real),
		})
	}
	if sorry := n.lastChild("sorry_server"); sorry.arg(0) != "" {
		method := cmp.Or(n.lastChild("sorry_server_lvs_method"), n.lastChild("lvs_method", "lb_kind"))
		s.SetFallback(sorry.at, joinHostPort(sorry.arg(0), sorry.arg(1)), r.readForward(method))
		s.KeptConnections = s.KeptConnections || n.lastChild("sorry_server_inhibit") != nil
	}
	r.readPersistence(n, s)
	otherMarks := r.readListen(n, s, r.isIPv6(n, reals))
	r.readScheduler(n, s)
	if len(s.Listen)+len(s.Marks) > 0 {
		r.file.Services = append(r.file.Services, s)
	}
	if len(otherMarks) > 0 {
		other := *s
		other.Listen = nil
		other.Marks = otherMarks
		other.IPv6 = !s.IPv6
		r.file.Services = append(r.file.Services, &other)
	}
}

// normalizeAddress cuts a prefix length from a server's address, as keepalived's inet_stosockaddr
// does. It names what keepalived reads otherwise, but released versions of checkd have served.
func (r *reader) normalizeAddress(n *statement) {
	text := n.arg(0)
	if text == "" || text == "group" || text == "fwmark" {
		return
	}
	first, _, isRange := strings.Cut(withoutPrefixLength(text), "-")
	if _, err := netip.ParseAddr(first); err != nil {
		r.Remarkf(n.at, "%s %s is taken, although keepalived skips it for want of a plain IP address; remove it if it should stay unused", n.name, text)
		return
	}
	if isRange {
		r.Remarkf(n.at, "%s %s is taken as a range, although keepalived uses only %s; write that if the rest should stay unused", n.name, text, first)
		return
	}
	n.args[0] = first
}

// readWeight returns a real server's own weight, or else that of its virtual server.
func (r *reader) readWeight(real *statement) uint32 {
	n := real.findInherited("weight")
	weight := r.readNumber(n, 31, 1)
	if weight == 0 && n.parent != real {
		r.Detailf(n.at, "weight 0 of a virtual_server is ignored, as in keepalived")
		return 1
	}
	return weight
}

// realServersOf returns the real servers of a virtual server, but for those of the other address
// family that are not tunneled.
func (r *reader) realServersOf(n *statement) []*statement {
	virtual, err := netip.ParseAddr(n.arg(0))
	return slices.DeleteFunc(n.childrenNamed("real_server"), func(real *statement) bool {
		a, _ := netip.ParseAddr(real.arg(0))
		differs := err == nil && a.IsValid() && a.Is4() != virtual.Is4() && !strings.EqualFold(real.findInherited("lvs_method", "lb_kind").arg(0), "TUN")
		if differs {
			r.Remarkf(real.at, "a real_server of the other address family is left out, as in keepalived")
		}
		return differs
	})
}

// isIPv6 returns the family of a virtual server's marks. Tunneled servers do not imply one.
func (r *reader) isIPv6(n *statement, reals []*statement) bool {
	if family := n.lastChild("ip_family"); family != nil {
		return r.readText(family) == "inet6"
	}
	if mask := n.lastChild("persistence_granularity"); mask != nil {
		return !strings.Contains(mask.arg(0), ".")
	}
	return slices.ContainsFunc(reals, func(real *statement) bool {
		return strings.Count(real.arg(0), ":") > 1 && !strings.EqualFold(real.findInherited("lvs_method", "lb_kind").arg(0), "TUN")
	})
}

// readListen sets the addresses and marks of s. It returns the marks of the other family.
func (r *reader) readListen(n *statement, s *settings.Service, ipv6 bool) (other settings.FirewallMarks) {
	s.IPv6 = ipv6
	members := []*statement{{at: n.at, name: n.arg(0), args: []string{n.arg(1), n.arg(2)}}}
	if n.arg(0) == "group" {
		group := r.serverGroupsByName[n.arg(1)]
		if group == nil || len(group.children) == 0 {
			r.MarkIncomplete(n.at, "virtual_server_group %q is missing or empty", n.arg(1))
			r.Remarkf(n.at, "virtual_server_group %q is missing or empty, so this virtual_server is left out, as in keepalived", n.arg(1))
			return nil
		}
		if !r.CountValues(n.at, len(group.children)) {
			return nil
		}
		group.isUsed, members = true, group.children
	}
	for _, m := range members {
		m.isUsed = true
		switch {
		case m.name != "fwmark":
			listen := joinHostPort(prefixAsRange(m.name), m.arg(0))
			s.Listen = append(s.Listen, listen)
			s.RecordKeyLine("listen", m.at)
			if _, port, _ := settings.SplitPort(listen); port == 0 && s.PersistenceTimeout == 0 {
				s.PersistenceTimeout = config.Duration(defaultPersistence)
				r.Detailf(m.at, "a service for all ports is persistent, as in keepalived")
			}
		case m.arg(1) != "" && (m.arg(1) == "inet6") != ipv6:
			other = append(other, r.parseNumber(m, m.arg(0), 32))
		default:
			s.Marks = append(s.Marks, r.parseNumber(m, m.arg(0), 32))
			s.RecordKeyLine("mark", m.at)
		}
	}
	if len(s.Listen) == 0 {
		return other
	}
	switch protocol := n.lastChild("protocol"); strings.ToLower(protocol.arg(0)) {
	case "tcp", "udp", "sctp":
		s.Protocol = strings.ToLower(r.readText(protocol))
		s.RecordKeyLine("protocol", protocol.at)
	case "":
		s.Protocol = "udp"
		r.Remarkf(n.at, "protocol is missing; using UDP, as keepalived does")
	default:
		s.Protocol = "udp"
		r.Remarkf(protocol.at, "unknown protocol %q; using UDP, as keepalived does", protocol.arg(0))
	}
	return other
}

// prefixAsRange rewrites "10.0.0.8/30" as "10.0.0.8-10.0.0.11". Other text stays.
func prefixAsRange(s string) string {
	network, err := netip.ParsePrefix(s)
	if err != nil {
		return s
	}
	return network.Masked().Addr().String() + "-" + prefix.LastAddr(network).String()
}

func (r *reader) readScheduler(n *statement, s *settings.Service) {
	if scheduler := n.lastChild("lvs_sched", "lb_algo"); settings.IsKnownScheduler(r.readText(scheduler)) {
		s.Scheduler = scheduler.arg(0)
	} else if scheduler != nil {
		r.Detailf(scheduler.at, "unknown scheduler %q; using wlc, as keepalived does", scheduler.arg(0))
	}
	for _, flag := range n.childrenNamed("flag-1", "flag-2", "flag-3", "sh-port", "sh-fallback", "mh-port", "mh-fallback") {
		if owner, _, _ := strings.Cut(flag.name, "-"); owner != "flag" && owner != s.Scheduler {
			r.Detailf(flag.at, "%s is ignored without the scheduler %s, as in keepalived", flag.name, owner)
			continue
		}
		s.SchedulerFlags = append(s.SchedulerFlags, flag.name)
	}
	s.OnePacket = (s.Protocol == "udp" || len(s.Listen) == 0) && n.lastChild("ops") != nil
}

func (r *reader) readPersistence(n *statement, s *settings.Service) {
	timeout, mask := n.lastChild("persistence_timeout"), n.lastChild("persistence_granularity")
	switch {
	case timeout.arg(0) == "0":
		r.Detailf(timeout.at, "persistence_timeout 0 is ignored, as in keepalived")
	case timeout.arg(0) != "" && !secondsPattern.MatchString(timeout.arg(0)):
		r.Remarkf(timeout.at, "persistence_timeout %q is no number and is ignored, as in keepalived", timeout.arg(0))
	case timeout.arg(0) != "":
		s.PersistenceTimeout = config.Duration(r.readSeconds(timeout, defaultPersistence))
		s.RecordKeyLine("persistent", timeout.at)
	case timeout != nil:
		s.PersistenceTimeout = config.Duration(defaultPersistence)
	}
	if _, err := netip.ParseAddr(mask.arg(0)); mask != nil && err != nil && !secondsPattern.MatchString(mask.arg(0)) {
		r.Remarkf(mask.at, "persistence_granularity %q is no mask and is ignored, as in keepalived", mask.arg(0))
	} else if mask != nil {
		// keepalived's pgr_handler makes the service persistent too.
		s.PersistenceTimeout = cmp.Or(s.PersistenceTimeout, config.Duration(defaultPersistence))
		s.Netmask = r.readText(mask)
		s.RecordKeyLine("netmask", mask.at)
	}
	if s.PersistenceTimeout > 0 {
		s.PersistenceEngine = r.readText(n.lastChild("persistence_engine"))
	}
}

// readForward translates: NAT | DR | TUN [type ipip|gue port N|gre] [nocsum|csum|remcsum].
func (r *reader) readForward(n *statement) string {
	if n == nil {
		return "nat"
	}
	method := strings.ToLower(n.arg(0))
	switch {
	case method == "fnat" || method == "snat" || method == "fullnat":
		r.Errorf(n.at, "%s %s: Linux IPVS has only NAT, DR and TUN", n.name, n.arg(0))
		return "nat"
	case method != "nat" && method != "dr" && method != "tun":
		r.Remarkf(n.at, "%s: %q is not NAT, DR or TUN; using NAT, keepalived's default", n.name, n.arg(0))
		return "nat"
	case method != "nat" && n.arg(0) != strings.ToUpper(method):
		r.Remarkf(n.at, "%s %s is read as %s; keepalived knows it only in capitals, and uses NAT by default", n.name, n.arg(0), strings.ToUpper(method))
	}
	if method != "tun" && len(n.args) > 1 && n.arg(1) != "type" {
		r.Remarkf(n.at, "%s: the text after the value is not taken", n.name)
		return method
	}
	var port, checksum string
	for i := 1; i < len(n.args); i++ {
		switch word := n.args[i]; word {
		case "type", "ipip", "nocsum":
		case "gue", "gre":
			method = word
		case "csum", "remcsum":
			checksum = "+" + word
		case "port":
			i++
			port = ":" + n.arg(i)
		default:
			r.Remarkf(n.at, "%s: the option %q is unknown, so none is taken, as in keepalived", n.name, word)
			return strings.ToLower(n.arg(0))
		}
	}
	return method + port + checksum
}
