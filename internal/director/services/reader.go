package services

import (
	"errors"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"saru/conntable"
	"saru/internal/director/settings"
	"saru/ipvs"
)

// ReadEvery is how often a share reads the virtual services.
const ReadEvery = time.Second

// A Reader reads the services in IPVS for all shares of this process. Each
// share asks for them every second, and there may be thousands.
type Reader struct {
	read func() ([]Virtual, error)

	mu  sync.Mutex
	at  time.Time
	all []Virtual
	err error
}

// NewReader returns the reader for some shares.
func NewReader(all []*settings.Share) *Reader {
	nat := slices.ContainsFunc(all, func(s *settings.Share) bool { return s.Inside != nil })
	return &Reader{read: func() ([]Virtual, error) { return readServices(nat) }}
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

// readServices asks the kernel: for real servers' ports too if those matter.
func readServices(ports bool) (all []Virtual, err error) {
	c, err := ipvs.Dial()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	services, err := c.Services()
	if err != nil {
		return nil, err
	}
	for _, s := range services {
		v := Virtual{Service: s}
		if ports {
			dests, err := c.Dests(s)
			if err != nil {
				return nil, err
			}
			for _, d := range dests {
				if d.Forward&conntable.FlagFwdMask == conntable.FlagFwdMasq {
					v.Ports = append(v.Ports, d.Addr.Port())
				}
			}
			slices.Sort(v.Ports)
			v.Ports = slices.Compact(v.Ports)
		}
		all = append(all, v)
	}
	return all, nil
}

// IsServiceOf reports whether a service is a share's. A firewall mark may stand for
// any address of its family.
func IsServiceOf(vips []netip.Prefix, s ipvs.Service) bool {
	return slices.ContainsFunc(vips, func(v netip.Prefix) bool {
		return v.Contains(s.Addr.Addr()) || s.FWMark != 0 && v.Addr().Is4() == (s.Family == unix.AF_INET)
	})
}
