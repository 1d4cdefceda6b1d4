package core

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"saru/health"
)

const (
	// After being outvoted in maxLostPolls polls in a row on one check, a director waits
	// lostPollBackoff before each further poll on it, unless it has yet to confirm a miss.
	maxLostPolls    = 3
	lostPollBackoff = 10 * time.Second

	// answerAgeMargin is how much older than the check's interval a result may be in an answer.
	answerAgeMargin = 2 * heartbeatInterval

	// maxPollResendsPerHeartbeat bounds the polls that repeat their questions in one heartbeat
	// interval.
	maxPollResendsPerHeartbeat = 2048
)

// A poll asks all voters whether their latest result of a check agrees with this director's. A
// check has at most one open poll. The method tallyPoll has the rules for the outcome.
//
//	most agree ──▶ verdict      nobody answers ──▶ lone verdict      otherwise ──▶ lost poll
type poll struct {
	check *checkState
	round uint32
	// proposesUp is true if this director asks to declare the server up, and false for down.
	proposesUp    bool
	deadline      time.Time
	answersByPeer map[netip.AddrPort]Ballot
}

func (p *poll) isOpen() bool { return p.check.openPoll == p }

// pollTimeout is how long a poll waits for the peers' answers. A peer may have to finish a run
// of the check that is under way and then make a new one, and datagrams may be lost.
func (s *checkState) pollTimeout() time.Duration { return 2*s.Check.Timeout + peerTimeout }

// openPollIfNeeded asks the peers to vote if this director's results contradict the verdict,
// or if the verdict is a failure that no second director has confirmed yet.
func (c *Core) openPollIfNeeded(p *checkState, now time.Time) {
	isPollAllowed := c.isStartupDone && p.openPoll == nil && !now.Before(p.nextPollAt)
	if !isPollAllowed || p.localStatus == health.Unknown || p.leavesVerdictToOwner() {
		return
	}
	needsConfirmation := c.hasUnconfirmedFailure(p) && len(c.voters) > 1 && !p.isLoopback
	if p.localStatus == p.verdictStatus() && !needsConfirmation {
		return
	}
	if p.isLoopback {
		c.decideVerdict(p, 1, 0, now)
		return
	}
	c.lastRequestNumber++
	v := &poll{p, c.lastRequestNumber, p.localStatus == health.Up, now.Add(p.pollTimeout()), map[netip.AddrPort]Ballot{}}
	p.openPoll = v
	if len(c.voters) > 1 {
		c.counters.PollsOpened++
	}
	c.tallyPoll(v, now)
	if v.isOpen() {
		c.openPolls = append(c.openPolls, v)
		c.sendPollQuestions(v, now)
	}
}

// announceRetry makes the voters run a check that has failed here and is retried before its interval
// is over. Otherwise their passes from before the failure would outvote the coming poll.
func (c *Core) announceRetry(p *checkState, now time.Time) {
	retriesEarly := p.Check.RetryInterval > 0 && p.Check.RetryInterval < p.Check.Interval
	if !retriesEarly || !p.isUpForGroup() || p.tracker.Failures() >= p.Check.Fall {
		return
	}
	c.lastRequestNumber++
	c.sendPollQuestions(&poll{check: p, round: c.lastRequestNumber}, now)
}

// sendPollQuestions asks the voters that have not answered yet.
func (c *Core) sendPollQuestions(v *poll, now time.Time) {
	for _, p := range c.voters {
		if _, answered := v.answersByPeer[p.addr]; !answered && p != c.self {
			c.queueItem(p, Ballot{Probe: v.check.sharedID, Round: v.round, Passed: v.proposesUp}.AppendQuestion(c.itemBuffer[:0]), now)
		}
	}
}

// advancePolls applies deadlines and changes of the group to the open polls, and repeats their
// questions.
func (c *Core) advancePolls(now time.Time) {
	c.openPolls = slices.DeleteFunc(c.openPolls, func(v *poll) bool { return !v.isOpen() })
	for _, v := range c.openPolls {
		c.tallyPoll(v, now)
		if v.isOpen() && c.random.IntN(len(c.openPolls)) < maxPollResendsPerHeartbeat {
			c.sendPollQuestions(v, now)
		}
	}
}

// answerPollQuestion replies with this director's latest result. If that result contradicts the
// question, the server may just have changed, so the check runs at once. The asker repeats a
// question that gets no reply.
func (c *Core) answerPollQuestion(from *peer, b Ballot, now time.Time) {
	switch p := c.findCheck(b.Probe); {
	case p == nil:
		c.CountDrop("other_config")
	case b.CannotRunCheck:
		p.markPeerUnableToReadLoad(from, now)
	case p.isUnrunnable(), p.isLoopback, p.isAgent(), p.leavesVerdictToOwner():
		b.CannotRunCheck = true
		c.queueItem(from, b.AppendAnswer(c.itemBuffer[:0]), now)
	default:
		// A run that has just begun to hang leaves an old pass, which must not outvote a failure.
		agrees, validFor := (p.lastResult == health.Up) == b.Passed, p.Check.Interval
		if agrees {
			validFor = max(validFor, p.Check.RetryInterval+p.Check.Timeout)
		}
		recent := now.Sub(p.lastResultAt) <= validFor+answerAgeMargin
		if !agrees || !recent {
			c.RunCheckNow(p.TargetCheck)
		}
		// An abstention has the same flag as a check that cannot run, which every release knows.
		b.CannotRunCheck = p.isUnverified() || b.Passed && c.abstainsFromReturn(p, now)
		b.Passed = p.lastResult == health.Up
		if recent {
			c.queueItem(from, b.AppendAnswer(c.itemBuffer[:0]), now)
		}
	}
}

func (c *Core) handlePollAnswer(from *peer, b Ballot, now time.Time) {
	p := c.findCheck(b.Probe)
	if p == nil {
		return
	}
	// A peer that cannot verify the server abstains, but its pass does show that the server is alive.
	if b.Passed && p.verification.hasFailedEarly && p.verdictStatus() != health.Down {
		b.CannotRunCheck = false
	}
	c.handleInquiryAnswer(p, b, now)
	if p.openPoll != nil && p.openPoll.round == b.Round {
		p.openPoll.answersByPeer[from.addr] = b
		c.tallyPoll(p.openPoll, now)
	}
}

// countVotes counts the answers to a poll. This director's own vote is a yes. Voters that
// cannot run the check abstain, and so do those that are silent after the deadline.
//
// A starting director is awaited too, so the first verdict on a hanging server can take one more
// timeout of its check.
func (c *Core) countVotes(v *poll, now time.Time) (yes, no, awaited int) {
	for _, p := range c.voters {
		switch answer, answered := v.answersByPeer[p.addr]; {
		case p == c.self, answer.CannotRunCheck:
		case answered && answer.Passed == v.proposesUp:
			yes++
		case answered:
			no++
		case now.Before(v.deadline):
			awaited++
		}
	}
	return yes + 1, no, awaited
}

// tallyPoll counts the votes, and closes the poll once its outcome is certain. A director that
// cannot reach the real servers changes no verdict: it polls only to learn whether the others
// still disagree with it.
func (c *Core) tallyPoll(v *poll, now time.Time) {
	p, isVoter := v.check, slices.Contains(c.voters, c.self)
	yes, no, awaited := c.countVotes(v, now)
	yieldsToPass := no+awaited > 0 && p.doesFailureYieldToPass()
	isVetoed := !v.proposesUp && (yieldsToPass || c.mayOlderReleaseUndoFailure(v, now))
	// An unverified pass yields to any failure, which may rest on an answer.
	//
	// BUG(tls): So one director with a broken path keeps an unverified server from coming up.
	isVetoed = isVetoed || v.proposesUp && p.isUnverified() && no+awaited > 0
	isClose := yes <= no+awaited && no <= yes+awaited
	winsTie := yes == no && isVoter && v.proposesUp && c.doesPassWinTie(p)
	isOutvoted := yes <= no && !winsTie
	repeatsVerdict := p.localStatus == p.verdictStatus()
	confirmsFailure := yes > 1 && c.hasUnconfirmedFailure(p)
	switch {
	case awaited > 0 && (isVetoed || isClose):
		// The missing answers could still change the outcome, so the poll stays open.
	case isVetoed, isOutvoted:
		// The poll is lost, and the verdict stays. If this director keeps being outvoted on a
		// failure, the check counts as failing here alone.
		p.openPoll = nil
		c.setOnlyYielded(p, yieldsToPass && !isOutvoted)
		c.recordLostPoll(v, now)
	case !isVoter, repeatsVerdict && !confirmsFailure:
		// The poll is won, but there is nothing to write. A director that is no voter decides
		// nothing, and an unchanged verdict is written again only when a second director first
		// confirms a failure.
		p.resetPolls()
	case !v.proposesUp && c.advanceIsolationGuard(p, now) && !p.findsPrimary():
		// The failure may be this director's own, so the poll stays open until its network
		// is seen to work. But a server that may no longer be the primary must lose its clients.
		c.holdBackFailure(p, now)
	default:
		// The poll is won, and the finding becomes the verdict.
		p.openPoll = nil
		c.decideVerdict(p, yes, no, now)
	}
}

// mayOlderReleaseUndoFailure reports whether a director of version 0.2.0 may declare the
// server up again after this poll has failed it. That version does so when the check passes on
// its two owners, the voters with the highest rendezvous scores. The server would flap if the
// majority insisted, so the verdict stays up, and the check counts as failing locally on the
// majority.
func (c *Core) mayOlderReleaseUndoFailure(v *poll, now time.Time) (hasOldOwner bool) {
	if !c.usesOlderReleaseIDs {
		return false
	}
	id := v.check.sharedID
	byScore := slices.SortedFunc(slices.Values(c.voters), func(a, b *peer) int { return cmp.Compare(b.rendezvousScore(id), a.rendezvousScore(id)) })
	for _, owner := range byScore[:min(2, len(byScore))] {
		answer, answered := v.answersByPeer[owner.addr]
		passes := answer.Passed && !answer.CannotRunCheck
		isAwaited := !answered && now.Before(v.deadline)
		mayPass := passes || isAwaited
		if owner == c.self || !mayPass {
			return false
		}
		hasOldOwner = hasOldOwner || !owner.RunsAllChecks
	}
	return hasOldOwner
}

// doesPassWinTie reports whether a server becomes up when exactly half of the voters reach it.
// A tie usually keeps the verdict. But a lasting tie must not keep a whole service down. Its
// servers then become up, and the directors that do not reach them report that they cannot
// reach the real servers.
func (c *Core) doesPassWinTie(p *checkState) bool {
	if p.verdictStatus() == health.Unknown || c.hasUnconfirmedFailure(p) {
		return true
	}
	isTieLasting := p.consecutiveLostPolls >= maxLostPolls-1
	isNeeded := func(u dependentServer) bool { return !c.hasServerUpByMajority(u.service) }
	return isTieLasting && slices.ContainsFunc(p.dependentServers, isNeeded)
}

func (c *Core) hasServerUpByMajority(s *serviceState) bool {
	return slices.ContainsFunc(s.Servers, func(server health.Server) bool {
		row, _ := s.tableEntry.Row(server.Addr)
		return row.Weight > 0 && !c.hasCheckWhere(&server, func(p *checkState) bool { return p.verdictStatus() == health.Down || p.isVerdictTied })
	})
}

// resetPolls closes the check's open poll, and clears the count of lost polls and the wait
// that they caused.
func (s *checkState) resetPolls() {
	s.openPoll = nil
	s.consecutiveLostPolls = 0
	s.nextPollAt = time.Time{}
}
