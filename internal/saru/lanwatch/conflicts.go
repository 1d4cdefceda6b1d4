package lanwatch

import (
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"saru/internal/eventlog"
	"saru/internal/saru/api"
)

const (
	// maxConflicts bounds the list of address conflicts.
	maxConflicts = 16
	// conflictLifetime is how long a host stays listed after it last claimed an address.
	conflictLifetime = 10 * time.Minute
)

// An AddressConflictList lists the other hosts that claim a virtual address. It is safe for
// concurrent use.
type AddressConflictList struct {
	mu         sync.Mutex
	conflicts  []api.AddressConflict
	claimCount uint64
	// unlistedClaimCount counts the claims that found the list full.
	unlistedClaimCount uint64
}

// add records that the host with mac has claimed the virtual address addr. It reports whether
// that host is new in the list.
func (l *AddressConflictList) add(addr netip.Addr, mac net.HardwareAddr, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.claimCount++
	l.conflicts = slices.DeleteFunc(l.conflicts, func(o api.AddressConflict) bool { return now.Sub(o.LastSeenAt) > conflictLifetime })
	for i := range l.conflicts {
		if o := &l.conflicts[i]; o.Addr == addr.String() && o.MAC == mac.String() {
			o.LastSeenAt = now
			return false
		}
	}
	if len(l.conflicts) == maxConflicts {
		l.unlistedClaimCount++
		return false
	}
	l.conflicts = append(l.conflicts, api.AddressConflict{Addr: addr.String(), MAC: mac.String(), LastSeenAt: now})
	return true
}

// Recent returns the recent conflicts, and the number of claims since the start.
func (l *AddressConflictList) Recent(now time.Time) ([]api.AddressConflict, uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := []api.AddressConflict{}
	for _, o := range l.conflicts {
		if now.Sub(o.LastSeenAt) <= conflictLifetime {
			out = append(out, o)
		}
	}
	return out, l.claimCount
}

// setDirector records that a MAC belongs to a director.
func (l *AddressConflictList) setDirector(mac, director string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.conflicts {
		if l.conflicts[i].MAC == mac {
			l.conflicts[i].Director = director
		}
	}
}

// UnlistedClaimCount returns how many claims were not listed, because the list was full.
func (l *AddressConflictList) UnlistedClaimCount() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.unlistedClaimCount
}

// HandleVIPClaim reports to the protocol that another host claims a virtual address, and logs
// that once.
func (w *Watcher) HandleVIPClaim(addr netip.Addr, mac net.HardwareAddr) {
	w.Engine.ReportAddressConflict()
	if !w.AddressConflicts.add(addr, mac, time.Now()) {
		return
	}
	w.Log.Warn("somebody else answers for a virtual address", "address", addr, "mac", mac)
	s := api.AddressConflict{Addr: addr.String(), MAC: mac.String()}
	w.Engine.LookUpDirector(mac, func(name string, _ bool) {
		s.Director = name
		w.AddressConflicts.setDirector(s.MAC, s.Director)
		w.Events.Note(eventlog.KindForeignHost, "%s", s.Text())
	})
}

// HandleVIPClaimUnlessFromDirector is like HandleVIPClaim, but ignores claims from directors.
// It is for the modes in which a director rightly answers ARP with its own MAC.
func (w *Watcher) HandleVIPClaimUnlessFromDirector(addr netip.Addr, mac net.HardwareAddr) {
	w.Engine.LookUpDirector(mac, func(_ string, found bool) {
		for _, p := range w.Gossip.Members() {
			found = found || p.MAC == mac.String() || p.InsideMAC == mac.String()
		}
		if !found {
			w.HandleVIPClaim(addr, mac)
		}
	})
}
