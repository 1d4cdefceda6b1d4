package prober

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/host/services"
	"saru/internal/saru/settings"
	"saru/membership"
	"saru/partition"
)

// sendDueProbes sends the probes that are due on all paths, and waits for their outcomes. It
// reports whether any failed.
func (m *Monitor) sendDueProbes(ctx context.Context) (failed bool) {
	type sentProbe struct {
		proberules.Attempt
		path   *probePath
		bucket int
	}
	var attempts []sentProbe
	var requests []Request
	for _, p := range m.paths {
		for _, a := range p.scheduler.DueProbes(m.now(), p.cluster) {
			if q, bucket, ok := p.requestFor(a, m.bucketHistoryByDirector[a.ToDirector]); ok {
				q.Director = a.ToDirector
				attempts = append(attempts, sentProbe{a, p, bucket})
				requests = append(requests, q)
			} else {
				p.scheduler.RecordOutcome(m.now(), a, proberules.OutcomeInconclusive)
			}
		}
	}
	if len(attempts) == 0 {
		return false
	}
	snap, err := m.cfg.Engine.Snapshot(ctx)
	if err != nil {
		return false // The call fails only when ctx has ended.
	}
	timeout := proberules.ReplyTimeout(m.settings.Lease)
	if doProbesPassPoorLink(snap.Members) {
		// Clients wait for a reply that a queue delays, so it must count.
		timeout = max(timeout, proberules.PoorLinkReplyTimeout)
	}
	replies, err := Send(m.settings.Interface, requests, timeout)
	if err != nil {
		m.log.Debug("cannot send probes", "err", err)
		// No probe was sent.
		replies = make([]Reply, len(attempts))
	}
	cameBack := sync.OnceValue(m.sawPacketsToOwnMAC)
	for i := range replies {
		a := &replies[i]
		if p := attempts[i].path; p.isViaRouter && !a.WasReceived {
			// The router's own failure must not raise an alarm about a director.
			m.neighbours.mayHaveLostRouter.Store(true)
			isRouterGone := m.neighbours.port.RouterMAC(p.is4) == [6]byte{}
			// A probe that the router handed back to this director counts as not sent, too.
			a.WasProbeSent = a.WasProbeSent && !cameBack() && !isRouterGone
		}
		isRefused := requests[i].IsSYN && !a.IsSYNACK && attempts[i].path.cluster.ExpectsSYNACK
		isAnswered := a.WasReceived && !isRefused
		if a.WasProbeSent && !isAnswered {
			failed = true
		}
	}
	if failed && m.readOpenBuckets(ctx) != nil {
		return false // The call fails only when ctx has ended.
	}
	// A director with a poor link must not blame the others for the probes that it loses.
	isLossOwnFault := snap.Members[0].HasPoorLink || m.cfg.HasPoorLink()
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, a := range attempts {
		o := proberules.OutcomeInconclusive
		h := m.bucketHistoryByDirector[a.ToDirector]
		hasBucketStayed := h != nil && h.openNow.Has(a.bucket)
		mayNotHaveArrived := isLossOwnFault || isDeafToThisNode(snap.Members, a.ToDirector)
		mayBeOwnLoss := mayNotHaveArrived && !replies[i].WasReceived
		if hasBucketStayed && !mayBeOwnLoss {
			o = a.path.classifyReply(a.Attempt, replies[i], h)
		}
		if a.path.isUsable {
			m.outcomeCounts[o.String()]++
		}
		a.path.recordOutcome(m.now(), a.Attempt, o)
	}
	return failed
}

// isDeafToThisNode reports whether this director's heartbeats do not reach the named one.
func isDeafToThisNode(members []membership.MemberInfo, name string) bool {
	return slices.ContainsFunc(members, func(m membership.MemberInfo) bool { return m.Name == name && m.MissesThisNode })
}

// doProbesPassPoorLink reports whether this director, which is the first member, or one with buckets has
// a poor link. A mute director does not count: it sends no late replies, and its clients wait until the
// probes have timed out.
func doProbesPassPoorLink(members []membership.MemberInfo) bool {
	dropsOnlyHeartbeats := members[0].LAN.Evidence == membership.HearsAllDirectors
	return members[0].HasPoorLink || slices.ContainsFunc(members, func(m membership.MemberInfo) bool {
		isMute := m.AreFramesMissing && !dropsOnlyHeartbeats
		return m.HasPoorLink && m.Open > 0 && !isMute
	})
}

// sawPacketsToOwnMAC reports whether packets for a virtual address came to this director's own
// MAC since the last call. A router with such an ARP entry hands probes back to their sender,
// so their failure shows nothing about the probed director.
func (m *Monitor) sawPacketsToOwnMAC() bool {
	if m.settings.Mode.ForwardsFrames() {
		// In mode forward all packets come to an own MAC, and are handed on.
		return false
	}
	st, err := m.cfg.FilterStats()
	was := m.packetsToOwnMAC
	m.packetsToOwnMAC = st.Own
	return err == nil && st.Own > was
}

// sampleBuckets records each director's buckets, and updates the probes' targets.
func (m *Monitor) sampleBuckets(ctx context.Context) error {
	if s := m.cfg.Settings(); s != m.settings {
		// Under a new plan the buckets hold other flows, so their history is void.
		m.settings = s
		clear(m.bucketHistoryByDirector)
	}
	if common := m.cfg.CommonVIPs(ctx); !slices.Equal(common, m.commonVIPs) {
		m.makePaths(m.settings, common)
	}
	if err := m.readOpenBuckets(ctx); err != nil {
		return err
	}
	if now := m.now(); now-m.bucketsSampledAt >= time.Second-assessJitter {
		m.bucketsSampledAt = now
		for _, h := range m.bucketHistoryByDirector {
			h.openPerSecond = append(h.openPerSecond, h.openNow)
			h.openPerSecond = h.openPerSecond[max(0, len(h.openPerSecond)-minBucketOpenSecondsForACK):]
			copy(h.movingPerSecond[1:], h.movingPerSecond[:])
			h.movingPerSecond[0] = h.movingNow
		}
	}
	m.named = m.cfg.NamedServices()
	var servers services.Lister
	defer servers.Close()
	for _, p := range m.paths {
		p.listRealServers = servers.ListRealServers
		p.named = m.named
		p.setRouter(m.neighbours.port.RouterMAC(p.is4))
		if p.isViaRouter && p.routerMAC == [6]byte{} {
			continue
		}
		was := p.disabledReason
		p.refreshTargets(m.settings, m.cfg.Services, m.now(), m.sendsProbes.Load())
		if p.disabledReason != was && p.disabledReason != "" && !p.isViaRouter {
			m.log.Info("this director sends no probes", "family", p, "why", p.disabledReason)
		}
	}
	return nil
}

// readOpenBuckets records the open buckets of each director that is heard.
func (m *Monitor) readOpenBuckets(ctx context.Context) error {
	all, macs, mayHaveLostLAN, err := m.cfg.Engine.OpenBucketsByDirector(ctx)
	if err != nil {
		return err
	}
	m.neighbours.mayHaveLostLAN.Store(m.sendsProbes.Load() && mayHaveLostLAN)
	present := map[string]bool{}
	moving := membership.MovingBuckets(all)
	for _, a := range all {
		mac, heard := macs[a.Name]
		if !heard {
			continue
		}
		present[a.Name] = true
		if m.bucketHistoryByDirector[a.Name] == nil {
			m.bucketHistoryByDirector[a.Name] = &bucketHistory{}
		}
		m.bucketHistoryByDirector[a.Name].openNow = a.Open
		m.bucketHistoryByDirector[a.Name].directorMAC = mac
		m.bucketHistoryByDirector[a.Name].movingNow = moving
	}
	maps.DeleteFunc(m.bucketHistoryByDirector, func(name string, _ *bucketHistory) bool { return !present[name] })
	return nil
}

// A bucketHistory records a director's open buckets over the last seconds.
type bucketHistory struct {
	openNow partition.Set
	// openPerSecond has one set for each second, the latest last, and at most
	// minBucketOpenSecondsForACK of them.
	openPerSecond []partition.Set
	// movingNow has the buckets in which any director admits only established flows, and
	// movingPerSecond has them for the last seconds, the latest first.
	movingNow       partition.Set
	movingPerSecond [settings.LocalResetDelay/time.Second + 2]partition.Set
	// directorMAC is the source of the director's frames.
	directorMAC [6]byte
}

// bucketsOpenForAtLeast returns the buckets that have been open for at least that many seconds.
func (h *bucketHistory) bucketsOpenForAtLeast(seconds int) (s partition.Set) {
	if len(h.openPerSecond) < seconds {
		return s
	}
	s = h.openNow
	for _, b := range h.openPerSecond[len(h.openPerSecond)-seconds:] {
		s = s.Intersect(b)
	}
	return s
}

// recentlyMovingBuckets returns the buckets in which directors with local servers may suppress
// their resets. They do so for settings.LocalResetDelay after a move has ended.
func (h *bucketHistory) recentlyMovingBuckets() partition.Set {
	s := h.movingNow
	for _, moving := range h.movingPerSecond {
		s = s.Union(moving)
	}
	return s
}
