package source

import (
	"cmp"
	"encoding/binary"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"saru/conntable"
	"saru/ipvs"
)

// ReadProcEntries calls fn for each entry of the kernel's table, as read from /proc (see
// Kernel.ForEachEntry). It derives the forwarding method, timeout and mark from the services,
// because /proc omits them.
func ReadProcEntries(client *ipvs.Client, pace func() error, fn func(*Entry)) error {
	known, err := serviceLister{client}.indexServices()
	if err != nil {
		return err
	}
	var out Entry
	return ipvs.ReadConns(pace, func(e *ipvs.Entry) error {
		if e.Expires > 0 && !ipvs.IsBeat(&e.Connection) && !isSupersededTemplate(&e.Connection) && !known.isPETemplate(&e.Connection) {
			out = Entry{e.Connection, e.Expires, e.Synced, e.Torn}
			known.fillMissingFields(&out.Connection)
			known.ports.restorePort(&out.Connection)
			fn(&out)
		}
		return nil
	})
}

// A serviceIndex holds the service settings that complete the entries from /proc.
type serviceIndex struct {
	// forwardByTarget has the forwarding method of each real server.
	forwardByTarget map[Target]uint32
	// fwmarkByServer has the marks of fwmark services, by real server. The server's port may be 0.
	fwmarkByServer map[netip.AddrPort]uint32
	// forwardByAddr has the forwarding method by address alone, for templates and fwmark
	// services.
	forwardByAddr map[netip.Addr]uint32
	// persistTimeouts has the timeouts of persistent services, by templateKeyOf.
	persistTimeouts map[conntable.Key]time.Duration
	// hasPersistenceEngine marks the services with a persistence engine, by templateKeyOf.
	hasPersistenceEngine map[conntable.Key]bool

	// persistentFWMarkByServer has the marks of persistent services, by real server. Their
	// connections keep the client's port, whichever port the server has.
	persistentFWMarkByServer map[netip.Addr]uint32
	ports                    portIndex
	timeouts                 ipvs.Timeouts
}

func (l serviceLister) indexServices() (*serviceIndex, error) {
	out := &serviceIndex{
		forwardByTarget: map[Target]uint32{}, fwmarkByServer: map[netip.AddrPort]uint32{}, forwardByAddr: map[netip.Addr]uint32{},
		persistTimeouts: map[conntable.Key]time.Duration{}, hasPersistenceEngine: map[conntable.Key]bool{},
		persistentFWMarkByServer: map[netip.Addr]uint32{},
	}
	var err error
	if out.timeouts, err = l.client.Timeouts(); err != nil {
		return nil, err
	}
	err = l.forEachService(func(s *ipvs.Service, dests []ipvs.Dest) {
		out.addPersistence(s)
		out.ports.addService(s, dests)
		for i := range dests {
			d := &dests[i]
			out.forwardByTarget[newTarget(s, d)] = d.Forward
			out.forwardByAddr[d.Addr.Addr()] = d.Forward
			if s.FWMark != 0 {
				out.fwmarkByServer[d.Addr] = s.FWMark
			}
			if s.FWMark != 0 && s.Flags&ipvs.ServicePersistent != 0 {
				out.persistentFWMarkByServer[d.Addr.Addr()] = s.FWMark
			}
		}
	})
	return out, err
}

// addPersistence records a service's persistence settings.
func (i *serviceIndex) addPersistence(s *ipvs.Service) {
	if s.PEName != "" {
		i.hasPersistenceEngine[templateKeyOf(s)] = true
	}
	if s.Flags&ipvs.ServicePersistent != 0 {
		// FTP and port 0 of one address share their templates. A template has the
		// timeout of the service that the client used first. Take the longer one, so
		// that no client loses its real server.
		key := templateKeyOf(s)
		i.persistTimeouts[key] = max(i.persistTimeouts[key], time.Duration(s.Timeout)*time.Second)
	}
}

// templateKeyOf returns the part of the key that a service's templates share:
// protocol, address and port. The port is 0 for FTP and for services on all ports.
// A fwmark service has no protocol, and its mark in the first four bytes of the
// address (net/netfilter/ipvs/ip_vs_core.c, ip_vs_sched_persist).
func templateKeyOf(s *ipvs.Service) conntable.Key {
	if s.FWMark == 0 {
		virtual := s.Addr
		if virtual.Port() == PortFTP {
			virtual = netip.AddrPortFrom(virtual.Addr(), 0)
		}
		return conntable.Key{Virtual: virtual, Protocol: s.Protocol, Template: true}
	}
	var mark [16]byte
	binary.BigEndian.PutUint32(mark[:], s.FWMark)
	if s.Family == unix.AF_INET6 {
		return conntable.Key{Virtual: netip.AddrPortFrom(netip.AddrFrom16(mark), 0), Template: true}
	}
	return conntable.Key{Virtual: netip.AddrPortFrom(netip.AddrFrom4([4]byte(mark[:])), 0), Template: true}
}

// isPETemplate reports whether c is a persistence engine's template. For these, /proc shows
// either the engine's data or the entry's origin, never both.
func (i *serviceIndex) isPETemplate(c *conntable.Connection) bool {
	return i.hasPersistenceEngine[keyWithoutClient(&c.Key)]
}

// keyWithoutClient returns k without its client, which gives the key that all templates of a
// service share (templateKeyOf).
func keyWithoutClient(k *conntable.Key) conntable.Key {
	return conntable.Key{Virtual: k.Virtual, Protocol: k.Protocol, Template: k.Template}
}

// fillMissingFields sets c's forwarding method, timeout and mark.
func (i *serviceIndex) fillMissingFields(c *conntable.Connection) {
	fwd, ok := i.forwardByTarget[Target{Virtual: c.Virtual, Protocol: c.Protocol, Dest: c.Dest}]
	if !ok {
		c.FWMark = i.markOf(c)
		fwd, ok = i.forwardByAddr[c.Dest.Addr()]
	}
	// The virtual address of a fwmark template is the mark.
	if a := c.Virtual.Addr(); c.Template && c.Protocol == 0 {
		b := a.As16()
		if a.Is4() {
			c.FWMark = binary.BigEndian.Uint32(b[12:])
		} else {
			c.FWMark = binary.BigEndian.Uint32(b[:])
		}
	}
	if server, multiport := i.ports.findMultiportServer(c); multiport {
		fwd, ok = server.forwardMethod, true
	}
	if !ok {
		// Direct routing is a harmless guess: packets go to Dest unchanged.
		fwd = conntable.FlagFwdGate
	}
	c.Flags |= fwd
	switch {
	case c.Template:
		c.Flags |= conntable.FlagTemplate
		c.Timeout = i.persistTimeouts[keyWithoutClient(&c.Key)]
	default:
		c.Timeout = stateTimeout(i.timeouts, c.Protocol, c.State)
	}
	if !CountsAsActive(c) {
		c.Flags |= conntable.FlagInactive
	}
}

// markOf returns the mark of the fwmark service that has c's real server. It
// returns 0 if there is none, or if c may belong to a service on all ports or to FTP.
// A real server's port 0 stands for the port that the client used.
func (i *serviceIndex) markOf(c *conntable.Connection) uint32 {
	if _, multiport := i.ports.findMultiportServer(c); multiport || c.Template {
		return 0
	}
	if mark := i.fwmarkByServer[c.Dest]; mark != 0 {
		return mark
	}
	anyPort := netip.AddrPortFrom(c.Dest.Addr(), 0)
	if _, ok := i.forwardByTarget[Target{Virtual: netip.AddrPortFrom(c.Virtual.Addr(), 0), Protocol: c.Protocol, Dest: anyPort}]; ok || c.Dest.Port() != c.Virtual.Port() {
		return 0
	}
	return cmp.Or(i.fwmarkByServer[anyPort], i.persistentFWMarkByServer[c.Dest.Addr()])
}
