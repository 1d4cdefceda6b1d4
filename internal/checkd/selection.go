package checkd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"saru/health"
	"saru/internal/checkd/api"
	"saru/internal/checkd/settings"
)

// A serverSelection is the real servers that a command names, with host and service names resolved.
type serverSelection []health.Selector

// resolveSelection fails unless s matches something in the services, because a typing error
// must not pass for a drain.
func (d *daemon) resolveSelection(ctx context.Context, s api.ServerSelection, services []health.Service) (found serverSelection, err error) {
	s.Server, s.Service = strings.TrimSpace(s.Server), strings.TrimSpace(s.Service)
	if s == (api.ServerSelection{}) {
		return nil, errors.New("name a real server, or a service with --service")
	}
	servers := []netip.AddrPort{{}}
	if s.Server != "" {
		if servers, err = d.resolveServer(ctx, s.Server); err != nil {
			return nil, err
		}
	}
	named := s.Service == ""
	for _, service := range services {
		var id health.ServiceID
		if s.Service != "" {
			if service.ID == allServices || !serviceHasName(&service, s.Service) {
				continue
			}
			id, named = service.ID, true
		}
		for _, server := range servers {
			if one := (health.Selector{Service: id, Server: server}); hasServer(&service, server) && !slices.Contains(found, one) {
				found = append(found, one)
			}
		}
	}
	switch {
	case !named:
		return nil, fmt.Errorf("there is no service %q; 'checkd status' lists them", s.Service)
	case found == nil:
		return nil, fmt.Errorf("%q is not a real server of %s; 'checkd status' lists them", s.Server, cmp.Or(s.Service, "any service"))
	}
	return found, nil
}

// resolveServer returns the addresses of HOST or HOST:PORT.
func (d *daemon) resolveServer(ctx context.Context, server string) (all []netip.AddrPort, _ error) {
	name, port, err := settings.SplitPort(server)
	if err != nil {
		return nil, err
	}
	if addr, err := netip.ParseAddr(name); err == nil {
		return []netip.AddrPort{netip.AddrPortFrom(addr.Unmap(), port)}, nil
	}
	if all, followed := serversForName(d.reloader.activeConfig.Load().Settings, name, port); followed {
		return all, nil
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	addrs, err := d.Loader.Resolver.LookupNetIP(ctx, "ip", name)
	if err != nil {
		return nil, fmt.Errorf("cannot resolve %q: %w; correct the name or use an address", name, err)
	}
	for _, a := range addrs {
		all = append(all, netip.AddrPortFrom(a.Unmap(), port))
	}
	return all, nil
}

// serviceHasName reports whether name stands for the service. It accepts the service's name, its
// label with or without the first word, and its ID as ipvsadm prints it.
func serviceHasName(s *health.Service, name string) bool {
	_, short, _ := strings.Cut(s.ID.Label(), " ")
	return slices.ContainsFunc([]string{s.Name, s.ID.Label(), short, s.ID.String()}, func(n string) bool {
		return slices.EqualFunc(strings.Fields(n), strings.Fields(name), strings.EqualFold)
	})
}

func hasServer(s *health.Service, pattern netip.AddrPort) bool {
	return !pattern.IsValid() || s.Fallback != nil && matchesServer(pattern, s.Fallback.Addr) ||
		slices.ContainsFunc(s.Servers, func(r health.Server) bool { return matchesServer(pattern, r.Addr) })
}

func matchesServer(pattern, server netip.AddrPort) bool {
	return !pattern.IsValid() || pattern == server || pattern == netip.AddrPortFrom(server.Addr(), 0)
}

// selectsPartOf reports whether s selects any part of a service.
func (s serverSelection) selectsPartOf(service *health.Service) bool {
	return slices.ContainsFunc(s, func(one health.Selector) bool {
		return (one.Service == allServices || one.Service == service.ID) && hasServer(service, one.Server)
	})
}

// selectsServer reports whether s selects a server. The caller has made sure that s selects a
// part of the server's service.
func (s serverSelection) selectsServer(server netip.AddrPort) bool {
	return slices.ContainsFunc(s, func(one health.Selector) bool { return matchesServer(one.Server, server) })
}
