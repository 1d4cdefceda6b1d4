package core

import (
	"net/netip"
	"slices"
	"time"

	"saru/health"
	"saru/internal/check/checkspec"
)

const (
	// maxInquiries bounds the checks that the peers are asked about at a time.
	maxInquiries = 4
	// inquiriesPerInterval is how often the peers are asked about a check in its interval.
	inquiriesPerInterval = 5
)

// An inquiry finds out quickly whether a director that reaches no server at all is alone in
// that. Polls would show it too, but they begin only after fall failures, and three must be
// lost. An inquiry begins at the first failure, and changes no verdict. It belongs to one series
// of failures of one check, and needs these three events in this order:
//
//	a run fails here ──▶ a later run passes on a peer ──▶ a still later run fails here
//
// A server that dies or restarts cannot cause that. Each question also makes the peers run the
// check, and a single failure there ends the inquiry, which rules out an erratic server.
type inquiry struct {
	// failingSince is when the first failed run began.
	failingSince time.Time
	askedAt      time.Time
	// firstRound is the number of the first question, and firstFreshRound that of the first
	// whose answer must come from a run after failingSince. Each is 0 until it is asked.
	firstRound, firstFreshRound uint32
	// firstPassAt and lastPassAt are when such answers have reported a pass.
	firstPassAt, lastPassAt time.Time
	isRefuted               bool
}

// isRoundSince reports whether a question was not asked before the one with the number first.
func isRoundSince(round, first uint32) bool { return first != 0 && int32(round-first) >= 0 }

// isUpForGroup reports whether the group has declared the check up.
func (s *checkState) isUpForGroup() bool { return s.verdictStatus() == health.Up && !s.isLoopback }

func (s *checkState) hasJustFailed() bool { return s.lastResult == health.Down }

func (s *checkState) inquiryInterval() time.Duration {
	return max(s.Check.Interval/inquiriesPerInterval, heartbeatInterval)
}

// holdsForEveryServer reports whether servers are up, and each of their addresses has a check
// that is up and for which holds is true. One check is enough, because a firewall may stop the
// clients' protocol and let a ping through.
func (c *Core) holdsForEveryServer(holds func(*checkState) bool) bool {
	var matched map[netip.Addr]bool
	for _, p := range c.checks {
		if holds(p) && p.isUpForGroup() {
			if matched == nil {
				matched = map[netip.Addr]bool{}
			}
			matched[p.Target.Addr()] = true
		}
	}
	if matched == nil {
		return false
	}
	// A server that another of its checks has taken out needs no failure.
	isDown := func(p *checkState) bool { return p.verdictStatus() == health.Down }
	isInUse := func(u dependentServer) bool { return !c.hasCheckWhere(u.server, isDown) }
	return !slices.ContainsFunc(c.checks, func(p *checkState) bool {
		return p.isUpForGroup() && !matched[p.Target.Addr()] && slices.ContainsFunc(p.dependentServers, isInUse)
	})
}

// advanceInquiries asks the peers about a few checks while every server fails here.
func (c *Core) advanceInquiries(now time.Time) {
	if !c.hasNewFailure && !c.isInquiring {
		return
	}
	c.hasNewFailure = false
	c.isInquiring = c.isStartupDone && !c.isAlone() && !c.reachesNoServer && c.holdsForEveryServer((*checkState).hasJustFailed)
	open := 0
	for i := 0; c.isInquiring && i < len(c.checks) && open < maxInquiries; i++ {
		if p := c.checks[i]; p.hasJustFailed() && p.isUpForGroup() && !p.inquiry.isRefuted {
			open++
			c.askPeersAbout(p, now)
		}
	}
	c.isInquiring = open > 0
}

func (c *Core) askPeersAbout(p *checkState, now time.Time) {
	q := &p.inquiry
	if q.failingSince.IsZero() || now.Sub(q.askedAt) < p.inquiryInterval() {
		return
	}
	c.lastRequestNumber++
	q.askedAt = now
	if q.firstRound == 0 {
		q.firstRound = c.lastRequestNumber
	}
	if q.firstFreshRound == 0 && now.Sub(q.failingSince) >= p.Check.Interval+answerAgeMargin {
		q.firstFreshRound = c.lastRequestNumber
	}
	for _, to := range c.voters {
		// Version 0.2.0 does not run every check regularly.
		if to != c.self && to.RunsAllChecks {
			c.queueItem(to, Ballot{Probe: p.sharedID, Round: c.lastRequestNumber}.AppendQuestion(c.itemBuffer[:0]), now)
		}
	}
}

// handleInquiryAnswer counts a peer's answer to any question about p.
func (c *Core) handleInquiryAnswer(p *checkState, b Ballot, now time.Time) {
	switch q := &p.inquiry; {
	case b.CannotRunCheck || !isRoundSince(b.Round, q.firstRound):
	case !b.Passed:
		q.isRefuted = true
	case isRoundSince(b.Round, q.firstFreshRound):
		q.lastPassAt = now
		if q.firstPassAt.IsZero() {
			q.firstPassAt = now
			c.RunCheckNow(p.TargetCheck)
		}
	}
}

// recordFailureInInquiry counts a failed run of p that began at started. If that completes an
// inquiry, all checks that fail here count as failing here alone.
func (c *Core) recordFailureInInquiry(p *checkState, started, now time.Time) {
	q := &p.inquiry
	if q.failingSince.IsZero() {
		q.failingSince = started
	}
	if !p.isUpForGroup() {
		return
	}
	c.hasNewFailure = true
	stillPasses := !q.isRefuted && !q.firstPassAt.IsZero() && now.Sub(q.lastPassAt) <= p.inquiryInterval()+answerAgeMargin
	if !c.isInquiring || !stillPasses || started.Before(q.firstPassAt) || p.tracker.Failures() < p.Check.Fall || !c.holdsForEveryServer((*checkState).hasJustFailed) {
		return
	}
	for _, other := range c.checks {
		if other.hasJustFailed() && other.isUpForGroup() {
			c.setFailingOnlyHere(other, true)
		}
	}
	c.isInquiring = false
	c.updateServerReachability()
}

// mayBeCutOff reports whether some configured peer is silent, and no check gets an answer from
// another machine any more. A refusal is an answer. Peers that are heard may be cut off with this director.
func (c *Core) mayBeCutOff() bool {
	return len(c.peers) < len(c.candidatePeerAddrs) && !slices.ContainsFunc(c.checks, c.mayReachServerOf)
}

// mayReachServerOf reports whether another machine has answered the latest run of p, or no run
// has had a result yet.
func (c *Core) mayReachServerOf(p *checkState) bool {
	isAnsweredByOther := p.didServerAnswer && !c.isOwnAddr[p.Target.Addr()]
	return !p.isLoopback && !p.isAgent() && (p.lastResult == health.Unknown || isAnsweredByOther)
}

// isCutOff reports whether this director may be cut off, and a failure shows it. This machine's own
// answer excuses the failures of the services that it is a server of.
func (c *Core) isCutOff() bool {
	if !c.mayBeCutOff() {
		return false
	}
	// A cut that fails one check without a reply fails all of them. If another one passes, the
	// failure is that of a closed port or a dead host.
	hasSilentPass := slices.ContainsFunc(c.checks, func(p *checkState) bool { return p.needsNoReply() && p.hasPassedBySilence() })
	isServedHere := map[*serviceState]bool{}
	var failed []dependentServer
	for _, p := range c.checks {
		switch {
		case p.isLoopback || p.isAgent():
		case p.didServerAnswer:
			for _, u := range p.dependentServers {
				isServedHere[u.service] = true
			}
		case hasSilentPass && p.needsNoReply():
		case p.hasJustFailed() && (p.tracker.Failures() >= p.Check.Fall || p.verdictStatus() == health.Down):
			failed = append(failed, p.dependentServers...)
		}
	}
	return slices.ContainsFunc(failed, func(u dependentServer) bool { return !isServedHere[u.service] })
}

func (s *checkState) needsNoReply() bool {
	udp, is := s.Check.Protocol.(*health.UDP)
	return is && !checkspec.WantsReply(udp)
}

// hasPassedBySilence reports whether the latest run has passed without an answer from the network.
func (s *checkState) hasPassedBySilence() bool {
	return s.lastResult == health.Up && !s.didServerAnswer && !s.isLoopback
}

// Reachability describes the real servers that this director alone does not reach.
type Reachability struct {
	// MissedServers has an address for each check that fails on this director alone.
	MissedServers []netip.Addr
	// ReachesNoServer is true if that concerns all servers. IsInquiring is true while the
	// director finds that out.
	ReachesNoServer, IsInquiring bool
	// IsCutOff is true if no server answers, and some peer is silent too.
	IsCutOff bool
	// UnrunnableCause explains why the first check that cannot run here does not.
	UnrunnableCause string
}

// Reachability returns what this director knows of its own way to the real servers.
func (c *Core) Reachability() Reachability {
	r := Reachability{ReachesNoServer: c.reachesNoServer, IsInquiring: c.isInquiring, IsCutOff: c.isCutOff()}
	for _, p := range c.checks {
		if p.failsOnlyHere {
			r.MissedServers = append(r.MissedServers, p.Target.Addr())
		}
		if r.UnrunnableCause == "" && p.isUnrunnableByLocalFault() {
			r.UnrunnableCause = "check " + p.Check.Name + ": " + p.inconclusiveCause
		}
	}
	return r
}
