package saru

import (
	"net/netip"
	"slices"
	"sync"
	"time"

	"saru/internal/kernel/rawsys"
	"saru/internal/saru/api"
	"saru/internal/saru/host/tcpconns"
	"saru/internal/saru/settings"
)

// countOpenConns counts the established TCP connections that this director serves in all shares.
// It returns nil if they are unknown.
func (p *process) countOpenConns(st *api.Status) *int {
	var local []*settings.Share
	var usingIPVS *runningShare
	for _, sh := range p.shares {
		switch s := sh.settings(); {
		case s.HasAddresses() && s.UsesIPVS:
			usingIPVS = sh.loadRunningShare()
		case s.HasAddresses():
			local = append(local, s)
		}
	}
	if usingIPVS == nil && len(local) == 0 {
		return nil
	}
	count, err := p.localConns.count(local)
	if err != nil {
		return nil
	}
	if usingIPVS == nil {
		return &count
	}
	// IPVS's own counts include the mirrored connections of the other directors.
	poll := usingIPVS.syncdMonitor.LastPoll()
	if !poll.IsAnswered {
		return nil
	}
	// syncd counts an idle connection here until another director has seen a packet of it.
	if st.HasClientsInIPVS() {
		count += poll.ActiveConns
	}
	return &count
}

// countRestFactor is the rest after a count, in units of its duration. A count makes the kernel walk
// all sockets, and the console asks every second.
const countRestFactor = 20

// A localConnCounter counts the connections of the servers on this director. Its zero value is ready,
// and safe for concurrent use.
type localConnCounter struct {
	mu         sync.Mutex
	last       int
	restsUntil time.Time
}

func (c *localConnCounter) count(shares []*settings.Share) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	start := time.Now()
	if len(shares) == 0 || start.Before(c.restsUntil) {
		return c.last, nil
	}
	count := 0
	err := rawsys.RunWithoutRealTime(func() error {
		return tcpconns.VisitEstablished(func(_, service netip.AddrPort) {
			if slices.ContainsFunc(shares, func(s *settings.Share) bool { return s.IsVIP(service.Addr()) }) {
				count++
			}
		})
	})
	if err != nil {
		return 0, err
	}
	c.last = count
	c.restsUntil = time.Now().Add(countRestFactor * time.Since(start))
	return count, nil
}
