package prober

import (
	"hash/crc32"
	"maps"
	"slices"
	"time"

	"saru/internal/saru/fitness/proberules"
)

// setRouter sets the MAC of the default router, which is zero while it is unknown. Another router
// than before must first show that it passes probes on.
func (p *probePath) setRouter(mac [6]byte) {
	p.routerMAC = mac
	if !p.isViaRouter || mac == [6]byte{} {
		return
	}
	if id := uint16(crc32.ChecksumIEEE(mac[:])%0xffff) + 1; id != p.routerID {
		p.routerID = id
		p.isUsable = false
		p.testProbesSent = 0
		p.testProbesPausedUntil = 0
		p.clients.areServed = false
		p.scheduler.ForgetResults()
	}
}

// completeRouterReport names the router in this director's report. Until that router is known to
// pass probes on, it also removes the failures, which release 0.2.0 would count.
func (p *probePath) completeRouterReport(r *proberules.Report) {
	r.RouterID = p.routerID
	if !p.isUsable {
		dropFailures(*r)
	}
}

func dropFailures(r proberules.Report) {
	maps.DeleteFunc(r.ViewByDirector, func(_ string, v proberules.View) bool { return v != proberules.ViewServing })
}

// dropReportsOnOtherRouters removes the reports that may be about another router than this
// director's. A director that knows no router of its own accepts those of any. Failures through a
// router that only one director uses are dropped too: they show nothing about the probed director.
func (p *probePath) dropReportsOnOtherRouters(reports map[string]proberules.Report) {
	if !p.isViaRouter {
		return
	}
	total := len(reports)
	maps.DeleteFunc(reports, func(_ string, r proberules.Report) bool {
		// Release 0.2.0 does not name its router.
		return r.RouterID == 0 || p.routerID != 0 && r.RouterID != p.routerID
	})
	if len(reports) == 1 && total > 1 {
		for _, r := range reports {
			dropFailures(r)
		}
	}
}

// hasFailedForLong takes a director's view through the router, and reports whether it has been failing for
// longer than a failover explains. In mode forward these probes all pass the master, so its death fails
// them for a lease, and the directors notice the end at different moments.
func (p *probePath) hasFailedForLong(now time.Duration, name string, v proberules.View, lease time.Duration) bool {
	since, isKnown := p.failingSince[name]
	switch {
	case !v.IsFailing():
		delete(p.failingSince, name)
		return false
	case !isKnown:
		p.failingSince[name] = now
		return false
	}
	return now-since >= lease+proberules.StaleViewTime+2*p.scheduler.ProbeInterval()
}

// isAnsweredThroughRouter reports whether the router has passed on probes that were answered.
func (m *Monitor) isAnsweredThroughRouter(is4 bool) bool {
	return slices.ContainsFunc(m.paths, func(p *probePath) bool { return p.is4 == is4 && p.isViaRouter && p.isUsable })
}
