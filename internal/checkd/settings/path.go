package settings

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"saru/health"
)

// refuseKeysInvalidForPathCheck refuses the keys that would have no effect on a path check.
func (b *builder) refuseKeysInvalidForPathCheck(f *Check) {
	for key, isSet := range map[string]bool{"interface": f.Interface != "", "mark": f.Mark != 0, "connects": f.ConnectOnlyRuns != 0} {
		if isSet {
			b.Errorf(f.KeyLine(key), "%s has no effect on a path check, which sends its packets as IPVS does; remove it", key)
		}
	}
}

// buildPathTargetCheck applies a path check to a server, or remarks why it cannot and returns nil.
func (b *builder) buildPathTargetCheck(at FileLine, c *definedCheck, server health.Real, id health.ServiceID) (*health.TargetCheck, error) {
	if source := b.fullNAT.FindSource(id.Addr.Addr(), server.Addr.Addr()); server.Forward == health.NAT && source.IsValid() {
		return b.buildNATSourceCheck(c, server, id, source)
	}
	if server.Forward == health.NAT {
		b.Remarkf(at, "check %q leaves out servers under NAT, because they do not need the virtual IP", c.Name)
		return nil, nil
	}
	addr := id.Addr.Addr()
	if c.section.Address != "" {
		var err error
		if addr, err = b.resolveHost(c.section.Address, id.IPv6, c.section.KeyLine("address")); err != nil {
			return nil, fmt.Errorf("address of check %q: %w", c.Name, err)
		}
	}
	virtual := health.ServiceID{Protocol: cmp.Or(id.Protocol, "tcp"), Addr: netip.AddrPortFrom(addr, cmp.Or(c.section.Port, id.Addr.Port())), IPv6: id.IPv6}
	switch {
	case !addr.IsValid():
		b.Remarkf(at, "check %q leaves out services of a firewall mark; give it their virtual IP as address", c.Name)
		return nil, nil
	case addr.Is6() != id.IPv6:
		return nil, fmt.Errorf("the address of check %q and its service differ in address family; use a check for each family", c.Name)
	case c.Source.IsValid() && (c.Source.Is6() != id.IPv6 || c.Source == addr):
		return nil, fmt.Errorf("check %q cannot reach %v from its source %v; use an address of the director alone, of the same family", c.Name, addr, c.Source)
	case c.section.Path.UDP && virtual.Addr.Port() == 0:
		return nil, fmt.Errorf("check %q has udp = true, but no port; give it one", c.Name)
	case c.section.Path.UDP:
		virtual.Protocol = "udp"
	}
	p, err := c.ForPath(server, virtual)
	if err != nil {
		return nil, err
	}
	return b.internCheck(p), nil
}

// buildNATSourceCheck returns the path check of a server under full NAT. See clientpath.TestsNATSource.
//
// BUG(fullnat): Release 0.5.0 leaves this check out, and so has another digest for the same file. If a
// file of that release names the check for such servers, the directors warn of differing files and
// share no verdicts until all are upgraded.
func (b *builder) buildNATSourceCheck(c *definedCheck, server health.Real, id health.ServiceID, source netip.Addr) (*health.TargetCheck, error) {
	// Only TCP has an answer that every server gives.
	var port uint16
	if id.Protocol == "tcp" {
		port = server.Addr.Port()
	}
	check := *c.Check
	check.Source = source
	// The test reaches the server by its MAC.
	server.Forward = health.DirectRouting
	builder := health.TargetCheckBuilder{Check: &check}
	p, err := builder.ForPath(server, health.ServiceID{Protocol: "tcp", Addr: netip.AddrPortFrom(source, port), IPv6: source.Is6()})
	if err != nil {
		return nil, err
	}
	return b.internCheck(p), nil
}

// AddPathCheck gives a path check to all servers that can have one, and reports whether there
// were any. It leaves a file alone that has such a check already. Servers under NAT get it only if
// includesNAT is set. With needsTCPPort, only they and the services on a TCP port get it.
func (f *File) AddPathCheck(includesNAT, needsTCPPort bool) (added bool) {
	for _, c := range f.Checks {
		if c.Path != nil {
			return false
		}
	}
	name := "path"
	for f.Checks[name] != nil {
		name += "_"
	}
	for _, s := range f.Services {
		if len(s.Marks) > 0 || needsTCPPort && s.ForwardingMethod != "nat" && !s.hasOnlyTCPPorts() {
			continue
		}
		added = s.addCheck(name, includesNAT) || added
	}
	if added && f.Checks == nil {
		f.Checks = map[string]*Check{}
	}
	if added {
		f.Checks[name] = f.newPathCheck()
	}
	return added
}

func (s *Service) hasOnlyTCPPorts() bool {
	return cmp.Or(s.Protocol, "tcp") == "tcp" && !slices.ContainsFunc(s.Listen, func(listen string) bool {
		_, port, _ := SplitPort(listen)
		return port == 0
	})
}

// newPathCheck returns a path check that runs each second. Beside imported checks it needs so many
// failures that those still decide when a dead server leaves.
func (f *File) newPathCheck() *Check {
	var longest time.Duration
	for _, c := range f.Checks {
		longest = max(longest, c.longestTimeToFall())
	}
	c := &Check{Path: new(health.Path)}
	if longest > 0 {
		c.Fall = new(min(1+int(math.Ceil(longest.Seconds())), maxRiseOrFall))
		c.Rise = new(1)
	}
	return c
}

// longestTimeToFall returns how long a server can be silent before an imported check takes it out.
// It returns 0 for a check whose timing is not from SetTiming.
func (c *Check) longestTimeToFall() time.Duration {
	if c.Interval == nil || c.Timeout == nil || c.Fall == nil {
		return 0
	}
	pause := cmp.Or(c.RetryInterval, c.Interval).Std()
	retries := time.Duration(*c.Fall - 1)
	return c.Interval.Std() + c.Timeout.Std() + retries*(pause+c.Timeout.Std())
}

// addCheck adds a check to the service, or to the servers that have their own list.
func (s *Service) addCheck(name string, includesNAT bool) (added bool) {
	with := func(checks []string) StringList {
		return append(slices.DeleteFunc(slices.Clone(checks), func(c string) bool { return c == noCheckName }), name)
	}
	inherited := slices.Clone(s.CheckNames)
	if (includesNAT || s.ForwardingMethod != "nat") && len(s.Servers) > 0 {
		s.CheckNames, added = with(inherited), true
	}
	for i, line := range s.Servers {
		forward := s.ForwardingMethod
		checks := inherited
		words := []string(nil)
		for word := range strings.FieldsSeq(line) {
			if list, is := strings.CutPrefix(word, "check="); is {
				checks = strings.Split(list, ",")
				continue
			}
			if method, is := strings.CutPrefix(word, "forward="); is {
				forward = method
			}
			words = append(words, word)
		}
		if includesNAT || forward != "nat" {
			checks, added = with(checks), true
		}
		if !slices.Equal(checks, s.CheckNames) {
			words = append(words, "check="+cmp.Or(strings.Join(checks, ","), noCheckName))
		}
		s.Servers[i] = strings.Join(words, " ")
	}
	return added
}
