package setup

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"

	"saru/internal/checkd/loader/keepalived"
	checks "saru/internal/checkd/settings"
	"saru/internal/config"
	"saru/internal/saru/settings"
)

const targetLocal = "local"

// A plan is the cluster that the files describe.
type plan struct {
	*source
	Request
	own []address // the machine's addresses that are not virtual

	directors, references []netip.Addr
	shares                []*share
}

// A share has the virtual addresses of one interface.
type share struct {
	device    string
	addresses []netip.Addr
	ports     []int
	inside    *inside
	resources []string
	scripts   keepalived.Scripts
}

// An inside is the real servers' side of a share, under LVS-NAT.
type inside struct {
	virtual
	networks []netip.Prefix
}

// Make returns the configurations for the folder dir, and remarks on them.
func Make(ctx context.Context, m *Machine, r Request, d *Dialog, dir string) (Files, []string, error) {
	s, err := r.complete(ctx, m, d)
	if err != nil {
		return nil, nil, err
	}
	p := &plan{source: s, Request: r}
	// The active director of the old pair has the virtual addresses too.
	p.own = slices.DeleteFunc(slices.Clone(m.addresses), func(a address) bool { return p.isVirtual(a.Addr()) })
	if err := p.divide(d); err != nil {
		return nil, nil, err
	}
	if err := p.findDirectors(ctx, m); err != nil {
		return nil, nil, err
	}
	if p.references, err = resolve(ctx, m, s.ping); err != nil {
		return nil, nil, config.Invalidf("ping node: %w", err)
	}
	p.chooseTarget()
	p.unbindChecks()
	p.addPathCheck()
	p.assignPrograms()
	if p.Mode == settings.ModeSingle.String() && len(p.prefer) == 0 {
		p.remark(saruFile, "no director has priority; set share.prefer if one should")
	}
	files, err := p.render(dir)
	return files, p.Remarks(), err
}

func (p *plan) remark(file, format string, args ...any) {
	p.Remarkf(checks.Place{File: file}, format, args...)
}

func (p *plan) isVirtual(a netip.Addr) bool {
	return slices.ContainsFunc(p.virtuals, func(v virtual) bool { return v.Addr == a })
}

// divide makes a share for each interface with virtual addresses.
func (p *plan) divide(d *Dialog) error {
	in, err := p.findInside(d)
	if err != nil {
		return err
	}
	for _, v := range p.virtuals {
		if in != nil && v.Addr == in.Addr {
			continue
		}
		near, found := nearest(p.own, v.Addr)
		if !found && v.bits > 0 && v.bits < v.BitLen() {
			p.remark(saruFile, "a virtual address brings no route to %v; give each director that route, or an address of its own there", netip.PrefixFrom(v.Addr, v.bits).Masked())
		}
		device := cmp.Or(p.Interface, v.device, near.device)
		if device == "" {
			if device = d.ask("Interface on which clients reach "+v.String(), ""); device == "" {
				return config.Invalidf("this machine has no other address in the network of %v; check the address, or name its --interface", v.Addr)
			}
		}
		s := p.shareOn(device)
		if s.addresses = appendNew(s.addresses, v.Addr); v.port != 0 {
			s.ports = appendNew(s.ports, int(v.port))
		}
	}
	if len(p.shares) == 0 {
		return config.Invalidf("the real servers' gateway is the only virtual address; name the clients' with --address")
	}
	for _, service := range p.services {
		if a := service.ID.Addr.Addr(); a.IsValid() && !p.isVirtual(a) {
			p.remark(saruFile, "%v has a service but is no virtual address; add it if the directors share it", a)
		}
	}
	return p.attach(in)
}

func (p *plan) shareOn(device string) *share {
	for _, s := range p.shares {
		if s.device == device {
			return s
		}
	}
	p.shares = append(p.shares, &share{device: device})
	return p.shares[len(p.shares)-1]
}

// findDirectors resolves the peers, and adds this director unless it is among them.
func (p *plan) findDirectors(ctx context.Context, m *Machine) (err error) {
	if p.directors, err = resolve(ctx, m, p.Peers); err != nil {
		return config.Invalidf("%w; name the directors' IPv4 addresses with --peers", err)
	}
	if !slices.ContainsFunc(p.own, func(a address) bool { return slices.Contains(p.directors, a.Addr()) }) {
		own, found := p.ownAddress()
		if !found {
			return config.Invalidf("this director has no IPv4 address of its own on %s; name all directors with --peers, this one too", p.shares[0].device)
		}
		p.directors = append(p.directors, own)
	}
	slices.SortFunc(p.directors, netip.Addr.Compare)
	return nil
}

// ownAddress prefers the peers' network to the clients'.
func (p *plan) ownAddress() (netip.Addr, bool) {
	for _, peer := range p.directors {
		if a, found := nearest(p.own, peer); found {
			return a.Addr(), true
		}
	}
	for _, a := range p.own {
		if a.device == p.shares[0].device && a.Addr().Is4() {
			return a.Addr(), true
		}
	}
	return netip.Addr{}, false
}

// resolve returns the hosts' IPv4 addresses. It skips the machine's own name, which
// Debian resolves to 127.0.1.1.
func resolve(ctx context.Context, m *Machine, hosts []string) (all []netip.Addr, err error) {
	for _, host := range hosts {
		a, err := netip.ParseAddr(host)
		if err != nil {
			if strings.EqualFold(shortName(host), m.ID) {
				continue
			}
			if found, _ := m.Resolver.LookupNetIP(ctx, "ip4", host); len(found) > 0 {
				a = found[0].Unmap()
			}
		}
		if !a.Is4() || !a.IsGlobalUnicast() {
			return nil, config.Invalidf("%q is not the IPv4 address or the name of a host", host)
		}
		all = appendNew(all, a)
	}
	return all, nil
}

// unbindChecks removes the source addresses with which checks would fail on all other directors.
func (p *plan) unbindChecks() {
	for _, c := range p.checkd.Checks {
		source, _ := netip.ParseAddr(strings.Join(c.Source, ",")) // a list or a network serves all directors
		if len(p.directors) > 1 && slices.ContainsFunc(p.own, func(a address) bool { return a.Addr() == source }) {
			c.Source = nil
			p.Remarkf(c.At("source"), "the check's source %v is not taken: only this director has it, so each uses the source of its route", source)
		}
	}
}

func (p *plan) chooseTarget() {
	if len(p.services) > 0 && p.Target == targetLocal {
		p.remark(p.From, "its services are not taken: with --target local the directors answer clients themselves")
	}
	if len(p.services) == 0 && p.Target == "" {
		p.Target = targetLocal
		p.remark(saruFile, "there are no real servers, so the directors answer clients themselves; if another program fills IPVS, use --target ipvs")
	}
	if p.Target == targetLocal && len(p.shares[0].ports) == 0 {
		p.remark(saruFile, "set share.probe_ports, so that a director whose server fails gives its share away")
	}
}

func appendNew[T comparable](list []T, v T) []T {
	if slices.Contains(list, v) {
		return list
	}
	return append(list, v)
}
