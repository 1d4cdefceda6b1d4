package source

import (
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"saru/conntable"
	"saru/ipvs"
)

// A Persistence is the setting of a persistent service.
type Persistence struct {
	Timeout  time.Duration
	MaskBits int // Clients whose addresses agree in so many bits share a template.
}

// addPersistence records s if it is persistent by the client's address.
func (all *Services) addPersistence(s *ipvs.Service) {
	if s.Flags&ipvs.ServicePersistent == 0 || s.PEName != "" {
		return
	}
	if all.Persistent == nil {
		all.Persistent = map[conntable.Key]Persistence{}
	}
	// FTP and port 0 of one address share their templates.
	key := templateOf(s)
	bits, _ := maskBits(s)
	all.Persistent[key] = Persistence{max(all.Persistent[key].Timeout, time.Duration(s.Timeout)*time.Second), bits}
}

// TemplateFor returns the key of the template that the connection c was scheduled by, and
// its service's timeout. It reports false if c has no persistent service.
func (all *Services) TemplateFor(c *conntable.Connection) (conntable.Key, time.Duration, bool) {
	candidates := [...]ipvs.Service{
		{FWMark: c.FWMark, Family: unix.AF_INET},
		{Addr: c.Virtual, Protocol: c.Protocol},
		{Addr: netip.AddrPortFrom(c.Virtual.Addr(), 0), Protocol: c.Protocol},
	}
	if c.Client.Addr().Is6() {
		candidates[0].Family = unix.AF_INET6
	}
	for i := range candidates {
		key := templateOf(&candidates[i])
		p, ok := all.Persistent[key]
		if !ok {
			continue
		}
		clients, err := c.Client.Addr().Prefix(p.MaskBits)
		key.Client = netip.AddrPortFrom(clients.Addr(), 0)
		return key, p.Timeout, err == nil
	}
	return conntable.Key{}, 0, false
}
