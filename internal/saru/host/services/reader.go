package services

import (
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/base/task"
	"saru/internal/interdaemon/natports"
	"saru/internal/saru/settings"
	"saru/ipvs"
)

// ReadInterval is how often a share reads the virtual services.
const ReadInterval = time.Second

// A Reader reads the services in IPVS for all shares of this process. Each
// share asks for them every second, and there may be thousands.
type Reader struct {
	readServices func() ([]VirtualService, error)
	// natShareAdded is closed once some share has LVS-NAT.
	natShareAdded chan struct{}
	// watchRequests gets a value when a share needs Watch.
	watchRequests chan struct{}

	mu sync.Mutex
	// readAt is when all and err were read. The zero time forces a new reading.
	readAt         time.Time
	cachedServices []VirtualService
	cachedErr      error
	// changed is closed at the next change. It is nil while nobody waits.
	changed chan struct{}
}

// NewReader returns a Reader. Call AddShare for each share.
func NewReader() *Reader {
	r := &Reader{natShareAdded: make(chan struct{}), watchRequests: make(chan struct{}, 1)}
	r.readServices = func() ([]VirtualService, error) {
		var l Lister
		defer l.Close()
		all, err := l.listVirtualServices(r.hasNATShare())
		if r.hasNATShare() {
			addConfiguredPorts(all, natports.Read(natports.Dir))
		}
		return all, err
	}
	return r
}

// addConfiguredPorts adds the ports of real servers that checkd has configured, but which IPVS
// may lack at the moment. The division then does not depend on which servers are up.
func addConfiguredPorts(all []VirtualService, configured natports.Ports) {
	for i, v := range all {
		for _, port := range v.RealServerPorts {
			configured.Add(v.Service, port)
		}
		all[i].RealServerPorts = configured.ForService(v.Service)
	}
}

// AddShare makes r read everything that the share s needs. Call it whenever the share starts,
// because its configuration may have gained LVS-NAT since the process started.
func (r *Reader) AddShare(s *settings.Share) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s.RealServerSide != nil || s.HasFastPath() {
		task.Wake(r.watchRequests)
	}
	if s.RealServerSide != nil && !r.hasNATShare() {
		close(r.natShareAdded)
		// The cached services lack the real servers' ports, so force a new reading.
		r.readAt = time.Time{}
	}
}

func (r *Reader) hasNATShare() bool {
	select {
	case <-r.natShareAdded:
		return true
	default:
		return false
	}
}

// Services returns the services, as read at most half a ReadInterval ago. The caller must not
// change the result.
func (r *Reader) Services() ([]VirtualService, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.readAt.IsZero() || time.Since(r.readAt) >= ReadInterval/2 {
		r.cachedServices, r.cachedErr = r.readServices()
		r.readAt = time.Now()
	}
	return r.cachedServices, r.cachedErr
}

// HasNATServer reports whether a service of the share with the addresses vips has a real server under
// LVS-NAT whose address counts. It reads the real servers from IPVS at each call.
func (r *Reader) HasNATServer(vips []netip.Prefix, counts func(netip.Addr) bool) (isFound bool, err error) {
	own, err := r.servicesOfVIPs(vips)
	if err != nil {
		return false, err
	}
	var l Lister
	defer l.Close()
	for _, s := range own {
		dests, err := l.ListRealServers(s)
		isFound = slices.ContainsFunc(dests, func(d ipvs.Dest) bool { return isUnderNAT(d) && counts(d.Addr.Addr()) })
		if isFound || err != nil {
			return isFound, err
		}
	}
	return false, nil
}

// CountActiveConns sums up the established connections of the services of vips, mirrored ones included.
func (r *Reader) CountActiveConns(vips []netip.Prefix) (count int, err error) {
	own, err := r.servicesOfVIPs(vips)
	if err != nil {
		return 0, err
	}
	var l Lister
	defer l.Close()
	for _, s := range own {
		dests, err := l.ListRealServers(s)
		if err != nil {
			return 0, err
		}
		for _, d := range dests {
			count += int(d.Active)
		}
	}
	return count, nil
}

// A VirtualService is a virtual service in IPVS. Under LVS-NAT it includes its real servers'
// ports.
type VirtualService struct {
	ipvs.Service
	RealServerPorts []uint16
}

// IsServiceOfVIPs reports whether the service s belongs to a share with the addresses vips. A
// firewall mark may stand for any address of its family.
func IsServiceOfVIPs(vips []netip.Prefix, s ipvs.Service) bool {
	return slices.ContainsFunc(vips, func(v netip.Prefix) bool {
		return v.Contains(s.Addr.Addr()) || s.FWMark != 0 && v.Addr().Is4() == (s.Family == unix.AF_INET)
	})
}
