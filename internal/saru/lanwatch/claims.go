package lanwatch

import (
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"saru/internal/saru/api"
)

const (
	// maxClaimants bounds the strangers that are remembered.
	maxClaimants = 16
	// claimLasts is how long a host stays listed after its last claim.
	claimLasts = 10 * time.Minute
)

// Claims lists the hosts that claim a virtual address. It is safe for concurrent use.
type Claims struct {
	mu      sync.Mutex
	all     []api.AddressConflict
	claims  uint64
	unnamed uint64 // claims that found the list full
}

// add notes a claim, and reports whether it is news.
func (s *Claims) add(addr netip.Addr, mac net.HardwareAddr, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.claims++
	s.all = slices.DeleteFunc(s.all, func(o api.AddressConflict) bool { return now.Sub(o.Last) > claimLasts })
	for i := range s.all {
		if o := &s.all[i]; o.Addr == addr.String() && o.MAC == mac.String() {
			o.Last = now
			return false
		}
	}
	if len(s.all) == maxClaimants {
		s.unnamed++
		return false
	}
	s.all = append(s.all, api.AddressConflict{Addr: addr.String(), MAC: mac.String(), Last: now})
	return true
}

// Recent returns the recent claimants, and the number of claims since the start.
func (s *Claims) Recent(now time.Time) ([]api.AddressConflict, uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := []api.AddressConflict{}
	for _, o := range s.all {
		if now.Sub(o.Last) <= claimLasts {
			out = append(out, o)
		}
	}
	return out, s.claims
}

// identify notes that a MAC is a director's.
func (s *Claims) identify(mac, director string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range s.all {
		if s.all[i].MAC == mac {
			s.all[i].Director = director
		}
	}
}

// Refused returns how many claims were not named since there was no room.
func (s *Claims) Refused() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.unnamed
}
