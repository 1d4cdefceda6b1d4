package source

import (
	"encoding/binary"
	"hash/fnv"
	"math"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"saru/conntable"
	"saru/ipvs"
)

// A persistence engine creates many templates for one client and service; SIP
// creates one per call id. The kernel distinguishes them by the engine's data
// (net/netfilter/ipvs/ip_vs_pe_sip.c, ip_vs_sip_ct_match). The mirror stores a hash
// of that data in the client's port, which templates do not use. Two calls of one
// client collide once in 65,535 times; the mirror then keeps the later one.

// ToMirrorForm converts a template from the kernel's form to the mirror's. A persistence
// engine's template gets the hash in its key. A template for all ports loses the real server's
// port, which it has only if syncd injected it (ports.go).
func ToMirrorForm(c *conntable.Connection) {
	if c.Template && c.Virtual.Port() == 0 {
		c.Dest = netip.AddrPortFrom(c.Dest.Addr(), 0)
	}
	if !c.Template || len(c.PEData) == 0 {
		return
	}
	h := fnv.New32a()
	h.Write(c.PEData)
	c.Client = netip.AddrPortFrom(c.Client.Addr(), uint16(1+h.Sum32()%math.MaxUint16))
}

// MirrorKey returns the mirror's key for a connection in the kernel's form.
func MirrorKey(c *conntable.Connection) conntable.Key {
	k := *c
	ToMirrorForm(&k)
	return k.Key
}

// IsPETemplate reports whether k is the key of a persistence engine's template.
func IsPETemplate(k *conntable.Key) bool { return k.Template && k.Client.Port() != 0 }

// KernelClient returns k's client address as the kernel has it. For a template that means port
// 0, where the mirror may keep a hash of the persistence engine's data.
func KernelClient(k *conntable.Key) netip.AddrPort {
	if k.Template {
		return netip.AddrPortFrom(k.Client.Addr(), 0)
	}
	return k.Client
}

// MarkOf returns the mark of the fwmark service that c may belong to. A fwmark
// template has the mark as its virtual address (net/netfilter/ipvs/ip_vs_core.c,
// ip_vs_sched_persist).
func MarkOf(c *conntable.Connection) uint32 {
	if c.Template && c.Protocol == 0 && c.Virtual.Addr().Is4() {
		b := c.Virtual.Addr().As4()
		return binary.BigEndian.Uint32(b[:])
	}
	return c.FWMark
}

// isSupersededTemplate reports whether c is a template that IPVS has invalidated, and
// that still has the key of its successor. ForEachEntry leaves these out, since a reader would
// find two real servers for one key.
//
// From Linux 7.1 on, ip_vs_check_template (ip_vs_conn.c) sets only the real server's
// port to 65535. Older kernels set the virtual port too, which makes it another key. Such
// templates stay listed: older peers announce them, and the audit must find the copies.
func isSupersededTemplate(c *conntable.Connection) bool {
	return c.Template && c.Dest.Port() == math.MaxUint16 && c.Virtual.Port() != math.MaxUint16
}

// A Persistence holds the timeout and netmask of a persistent service.
type Persistence struct {
	Timeout time.Duration
	// MaskBits is the length of the prefix within which clients share a template.
	MaskBits int
}

// addPersistence records s if it is persistent by the client's address.
func (services *Services) addPersistence(s *ipvs.Service) {
	if s.Flags&ipvs.ServicePersistent == 0 || s.PEName != "" {
		return
	}
	if services.PersistenceByKey == nil {
		services.PersistenceByKey = map[conntable.Key]Persistence{}
	}
	// FTP and port 0 of one address share their templates.
	key := templateKeyOf(s)
	bits, _ := persistenceMaskBits(s)
	services.PersistenceByKey[key] = Persistence{max(services.PersistenceByKey[key].Timeout, time.Duration(s.Timeout)*time.Second), bits}
}

// ShortestPersistence returns the least timeout of the persistent services. There must be one.
func (services *Services) ShortestPersistence() time.Duration {
	shortest := time.Duration(math.MaxInt64)
	for _, p := range services.PersistenceByKey {
		shortest = min(shortest, p.Timeout)
	}
	return shortest
}

// TemplateFor returns the key of the template that the connection c was scheduled by, and
// its service's timeout. It reports false if c has no persistent service.
func (services *Services) TemplateFor(c *conntable.Connection) (conntable.Key, time.Duration, bool) {
	candidates := [...]ipvs.Service{
		{FWMark: c.FWMark, Family: unix.AF_INET},
		{Addr: c.Virtual, Protocol: c.Protocol},
		{Addr: netip.AddrPortFrom(c.Virtual.Addr(), 0), Protocol: c.Protocol},
	}
	if c.Client.Addr().Is6() {
		candidates[0].Family = unix.AF_INET6
	}
	for i := range candidates {
		key := templateKeyOf(&candidates[i])
		p, ok := services.PersistenceByKey[key]
		if !ok {
			continue
		}
		clients, err := c.Client.Addr().Prefix(p.MaskBits)
		key.Client = netip.AddrPortFrom(clients.Addr(), 0)
		return key, p.Timeout, err == nil
	}
	return conntable.Key{}, 0, false
}
