package services

import (
	"errors"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/natports"
	"saru/internal/saru/settings"
	"saru/ipvs"
)

// ReadEvery is how often a share reads the virtual services.
const ReadEvery = time.Second

// A Reader reads the services in IPVS for all shares of this process. Each
// share asks for them every second, and there may be thousands.
type Reader struct {
	read func() ([]Virtual, error)
	nat  chan struct{} // closed once a share has LVS-NAT

	mu      sync.Mutex
	at      time.Time
	all     []Virtual
	err     error
	changed chan struct{} // nil while nobody waits
}

// NewReader returns a reader for no share yet.
func NewReader() *Reader {
	r := &Reader{nat: make(chan struct{})}
	r.read = func() ([]Virtual, error) {
		l := lister{dial: dialIPVS}
		all, err := l.virtuals(r.hasNAT())
		if r.hasNAT() {
			addConfiguredPorts(all, natports.Read(natports.Dir))
		}
		return all, errors.Join(err, l.close())
	}
	return r
}

// addConfiguredPorts adds the ports of real servers that checkd has configured, but which IPVS
// may lack at the moment. The division then does not depend on which servers are up.
func addConfiguredPorts(all []Virtual, configured natports.Ports) {
	for i, v := range all {
		for _, port := range v.Ports {
			configured.Add(v.Service, port)
		}
		all[i].Ports = configured.Of(v.Service)
	}
}

// Add makes r read all that a share needs. Call it whenever the share starts: its
// configuration may have gained LVS-NAT since the process did.
func (r *Reader) Add(s *settings.Share) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s.Inside != nil && !r.hasNAT() {
		close(r.nat)
		r.at = time.Time{} // the last reading has no ports
	}
}

func (r *Reader) hasNAT() bool {
	select {
	case <-r.nat:
		return true
	default:
		return false
	}
}

// Services returns the services as they are, or were a moment ago. Nobody may
// change them.
func (r *Reader) Services() ([]Virtual, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.at.IsZero() || time.Since(r.at) >= ReadEvery/2 {
		r.all, r.err = r.read()
		r.at = time.Now()
	}
	return r.all, r.err
}

// A Virtual is a virtual service in IPVS. Under LVS-NAT it includes its real servers'
// ports.
type Virtual struct {
	ipvs.Service
	Ports []uint16
}

// IsServiceOf reports whether a service is a share's. A firewall mark may stand for
// any address of its family.
func IsServiceOf(vips []netip.Prefix, s ipvs.Service) bool {
	return slices.ContainsFunc(vips, func(v netip.Prefix) bool {
		return v.Contains(s.Addr.Addr()) || s.FWMark != 0 && v.Addr().Is4() == (s.Family == unix.AF_INET)
	})
}
