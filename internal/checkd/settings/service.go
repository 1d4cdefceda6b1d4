package settings

import (
	"cmp"
	"math"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"saru/health"
	"saru/internal/config"
)

// IsKnownScheduler reports whether Linux comes with a scheduler.
func IsKnownScheduler(name string) bool {
	return slices.Contains(strings.Fields("rr wrr lc wlc lblc lblcr dh sh mh sed nq fo ovf twos"), name)
}

// moduleNamePattern matches the name of a scheduler or persistence engine (IP_VS_SCHEDNAME_MAXLEN).
var moduleNamePattern = regexp.MustCompile(`^[a-z0-9_]{0,15}$`)

var schedulerFlags = map[string]health.SchedulerFlags{
	"flag-1": health.Flag1, "sh-fallback": health.Flag1, "mh-fallback": health.Flag1,
	"flag-2": health.Flag2, "sh-port": health.Flag2, "mh-port": health.Flag2,
	"flag-3": health.Flag3,
}

func (b *builder) addServices(f *Service) {
	if len(f.Servers) == 0 {
		b.Remarkf(f.Start, "this service has no real servers")
	}
	ids := b.serviceIDs(f)
	for _, id := range ids {
		if !b.reserveEntries(f.Start, len(f.SchedulerFlags)+len(f.CheckNames)) {
			return
		}
		s := health.Service{
			Virtual: b.buildVirtual(f, id), Name: f.Name, HasOnePrimary: f.HasOnePrimary, EndsConnections: f.EndsConnections,
			FailOpen: valueOr(f.FailOpen, !f.HasOnePrimary), Quorum: cmp.Or(f.Quorum, 1), Hysteresis: f.Hysteresis,
		}
		s.Servers, s.Fallback = b.buildServers(f, id)
		b.setLoadWeightingAndSlowStart(f, &s)
		if s.HasOnePrimary {
			b.validateOnePrimary(f, &s)
		} else if s.EndsConnections && slices.ContainsFunc(s.Servers, func(r health.Server) bool { return r.Quiesce }) {
			b.Errorf(f.KeyLine("end_connections"), "quiesce = true keeps the connections of a failed server, and end_connections = true ends them; remove one")
		}
		b.result.Services = append(b.result.Services, s)
	}
	for _, a := range f.Alerts {
		b.addAlert(a, ids)
	}
}

func (b *builder) serviceIDs(f *Service) (ids []health.ServiceID) {
	add := func(at FileLine, id health.ServiceID) {
		if first, twice := b.definedAtByService[id]; twice {
			b.Errorf(at, "service %s is already defined at %v; remove one", strings.Join(strings.Fields(id.String()), " "), first)
			return
		}
		b.definedAtByService[id], ids = at, append(ids, id)
	}
	if len(f.Listen)+len(f.Marks) == 0 {
		b.Errorf(f.Start, `a service needs listen = "ADDRESS:PORT" or mark = NUMBER`)
	}
	protocol := b.validateChoice(&f.SectionOrigin, "protocol", f.Protocol, "tcp", "udp", "sctp")
	for i, listen := range f.Listen {
		at := f.elementLine("listen", i)
		addrs, err := b.parseAddresses(listen, f.IPv6, at)
		if !b.reserveEntries(at, len(addrs)) {
			return nil
		}
		if b.reportIfError(at, err) && addrs[0].Port() == 0 && f.PersistenceTimeout == 0 {
			b.Errorf(at, "%s has no port; add one, or make the service persistent to serve all ports", listen)
		}
		for _, a := range addrs {
			add(at, health.ServiceID{Protocol: protocol, Addr: a, IPv6: a.Addr().Is6()})
		}
	}
	for i, mark := range f.Marks {
		if at := f.elementLine("mark", i); mark == 0 {
			b.Errorf(at, "a firewall mark must be a number from 1 to 4294967295")
		} else if b.reserveEntries(at, 1) {
			add(at, health.ServiceID{Mark: mark, IPv6: f.IPv6})
		}
	}
	return ids
}

func (b *builder) buildVirtual(f *Service, id health.ServiceID) health.Virtual {
	v := health.Virtual{
		ID: id, Scheduler: f.chooseScheduler(), OnePacket: f.OnePacket, Engine: f.PersistenceEngine,
		Persistent: b.validateDuration(&f.SectionOrigin, "persistent", f.PersistenceTimeout, 0),
	}
	if !moduleNamePattern.MatchString(v.Scheduler) {
		b.Errorf(f.KeyLine("scheduler"), "scheduler = %q: use a name such as wlc, wrr or mh", v.Scheduler)
	} else if !IsKnownScheduler(v.Scheduler) {
		b.Remarkf(f.KeyLine("scheduler"), "Linux has no scheduler %q; it needs a module ip_vs_%s", v.Scheduler, v.Scheduler)
	}
	for _, name := range f.SchedulerFlags {
		v.Flags |= schedulerFlags[name]
		if schedulerFlags[name] == 0 {
			b.Errorf(f.KeyLine("flags"), "unknown scheduler flag %q; use sh-port, sh-fallback, mh-port, mh-fallback, or flag-1 to flag-3", name)
		}
	}
	if v.OnePacket && id.Mark == 0 && id.Protocol != "udp" {
		b.Errorf(f.KeyLine("one_packet"), "one_packet needs UDP or a mark")
	}
	if v.Persistent%time.Second != 0 {
		b.Errorf(f.KeyLine("persistent"), "persistent = %q: use whole seconds", f.PersistenceTimeout)
	}
	if !moduleNamePattern.MatchString(v.Engine) || v.Engine != "" && v.Persistent == 0 {
		b.Errorf(f.KeyLine("persistence_engine"), `persistence_engine = %q: use a name such as "sip", together with persistent`, v.Engine)
	}
	if f.Netmask != "" {
		v.Netmask = b.parseNetmask(f, id.IPv6)
	}
	return v
}

// chooseScheduler returns the scheduler that the service names, or its default.
func (f *Service) chooseScheduler() string {
	if valueOr(f.SlowStart, 0) > 0 {
		return cmp.Or(f.Scheduler, "wrr")
	}
	return cmp.Or(f.Scheduler, "wlc")
}

// parseNetmask returns the invalid address for a mask of all ones, which is the default.
func (b *builder) parseNetmask(f *Service, ipv6 bool) netip.Addr {
	width := 32
	if ipv6 {
		width = 128
	}
	var mask netip.Addr
	if bits, err := strconv.Atoi(f.Netmask); err == nil && bits > 0 {
		mask, _ = netip.AddrFromSlice(net.CIDRMask(bits, width))
	} else if !ipv6 {
		mask, _ = netip.ParseAddr(f.Netmask)
	}
	switch {
	case mask.BitLen() != width:
		b.Errorf(f.KeyLine("netmask"), "netmask = %q: use a prefix length from 1 to %d, or for IPv4 a mask such as 255.255.255.0", f.Netmask, width)
	case f.PersistenceTimeout == 0:
		b.Remarkf(f.KeyLine("netmask"), "netmask has no effect without persistent")
	case mask.Next().IsValid():
		return mask
	}
	return netip.Addr{}
}

// setLoadWeightingAndSlowStart decides whether the weights of s vary, and validates them.
func (b *builder) setLoadWeightingAndSlowStart(f *Service, s *health.Service) {
	var total, heaviest int64
	for _, server := range s.Servers {
		total, heaviest = total+int64(server.Weight), max(heaviest, int64(server.Weight))
		s.ByLoad = s.ByLoad || slices.ContainsFunc(server.Probes, func(p *health.TargetCheck) bool { return p.Check.ReportsLoad() })
	}
	if s.ByLoad && !s.Proportional() {
		b.Remarkf(f.KeyLine("scheduler"), "weights do not follow load with scheduler %s; use wrr, wlc, sed, nq or twos", s.Scheduler)
		s.ByLoad = false
	}
	if s.ByLoad {
		s.SlowStart = 30 * time.Second
	}
	s.SlowStart = b.validateDuration(&f.SectionOrigin, "slow_start", valueOr(f.SlowStart, config.Duration(s.SlowStart)), 0)
	s.IsSchedulerForSlowStart = f.Scheduler == "" && s.Scheduler == "wrr"
	if s.SlowStart > 0 && !s.Proportional() {
		b.Errorf(f.KeyLine("slow_start"), "slow_start does not work with scheduler %s; use wrr", s.Scheduler)
	} else if s.SlowStart > 0 && f.SlowStart != nil && s.Scheduler != "wrr" {
		// The others even out the servers' connections, closed ones too. Using wrr only meanwhile would not
		// do: IPVS refuses clients while a service changes its scheduler (ip_vs_edit_service in ip_vs_ctl.c).
		const text = `with scheduler %s a returning server gets all new connections despite slow_start; set scheduler = "wrr", or remove slow_start`
		b.Remarkf(f.KeyLine("slow_start"), text, s.Scheduler)
		b.result.SlowStartErr = cmp.Or(b.result.SlowStartErr, config.Invalidf("%v: "+text, f.KeyLine("slow_start"), s.Scheduler))
	}
	if most := math.MaxInt32 / int64(s.Scale()); heaviest > most {
		b.Errorf(f.KeyLine("servers"), "weight %d is too large for slow start and weights from load; use at most %d", heaviest, most)
	}
	if needed := int64(s.Quorum) + int64(s.Hysteresis); needed > max(total, 1) && b.dnsPoolsByService[s.ID] == nil {
		b.Remarkf(f.KeyLine("quorum"), "the quorum is never reached: it takes a weight of %d, and the servers have %d", needed, total)
	}
}
