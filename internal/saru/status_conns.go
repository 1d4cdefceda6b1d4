package saru

import (
	"net/netip"
	"slices"
	"sync"
	"time"

	"saru/internal/kernel/rawsys"
	"saru/internal/saru/api"
	"saru/internal/saru/host/tcpconns"
)

// countRestFactor is the rest after a count, in units of its duration. A count makes the kernel walk
// all sockets or real servers, and the console asks every second.
const countRestFactor = 20

// A connCount is the last result of countOpenConns. Its zero value is ready.
type connCount struct {
	mu         sync.Mutex
	last       *int
	restsUntil time.Time
}

// countOpenConns counts the established TCP connections that this director serves in all shares.
// It returns nil if they are unknown.
func (p *process) countOpenConns(st *api.Status) *int {
	c := &p.openConns
	c.mu.Lock()
	defer c.mu.Unlock()
	if start := time.Now(); start.After(c.restsUntil) {
		c.last = nil
		// The status does without the count if the kernel refuses.
		_ = rawsys.RunWithoutRealTime(func() (err error) {
			c.last, err = p.findConnSources(st).count(p)
			return err
		})
		c.restsUntil = time.Now().Add(countRestFactor * time.Since(start))
	}
	return c.last
}

// connSources says where the open connections of a director are to be counted.
type connSources struct {
	hasAddresses bool
	// localVIPs are served by programs on this director, and ipvsVIPs by its IPVS.
	localVIPs, ipvsVIPs []netip.Prefix
	// sharedIPVS is a share whose IPVS connections are divided among several directors, or nil.
	sharedIPVS *runningShare
}

func (p *process) findConnSources(st *api.Status) (sources connSources) {
	for _, summary := range st.Shares {
		i := slices.IndexFunc(p.shares, func(sh *share) bool { return sh.id == summary.Share.ID })
		s, active := p.shares[i].settings(), summary.ListActive()
		sources.hasAddresses = sources.hasAddresses || s.HasAddresses()
		switch {
		case !s.HasAddresses():
		case !slices.Contains(active, st.Node) && !s.KeepsLocalConns() && !s.HasNoFilter():
			// Sockets that are left get no more packets. Without a filter they do, until the routers follow.
		case !s.UsesIPVS:
			sources.localVIPs = append(sources.localVIPs, s.VIPs...)
		case len(active) == 1 && active[0] == st.Node:
			sources.ipvsVIPs = append(sources.ipvsVIPs, s.VIPs...)
		default:
			sources.sharedIPVS = p.shares[i].loadRunningShare()
		}
	}
	return sources
}

func (s connSources) count(p *process) (_ *int, err error) {
	count := 0
	switch {
	case !s.hasAddresses:
		return nil, nil
	case s.sharedIPVS != nil:
		// IPVS's own counts include the mirrored connections of the other directors. syncd counts a
		// connection where its last packet came, so an idle one is missing after a move.
		poll := s.sharedIPVS.syncdMonitor.LastPoll()
		if !poll.IsAnswered {
			return nil, nil
		}
		count = poll.ActiveConns
	case len(s.ipvsVIPs) > 0:
		count, err = p.host.ServiceReader.CountActiveConns(s.ipvsVIPs)
	}
	if err == nil && len(s.localVIPs) > 0 {
		err = tcpconns.VisitEstablished(func(_, service netip.AddrPort) {
			if slices.ContainsFunc(s.localVIPs, func(v netip.Prefix) bool { return v.Contains(service.Addr()) }) {
				count++
			}
		})
	}
	if err != nil {
		return nil, err
	}
	return &count, nil
}
