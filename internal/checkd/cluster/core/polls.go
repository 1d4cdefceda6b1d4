package core

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"saru/health"
)

const (
	// After losing maxDissent polls in a row, a director pauses between further ones.
	maxDissent   = 3
	dissentPause = 10 * time.Second

	// maxReminders bounds the polls that repeat their questions in one beat.
	maxReminders = 2048
)

// A poll compares this director's finding with the latest results of all voters. A probe has
// at most one open poll.
//
//	most agree ──▶ verdict      nobody answers ──▶ lone verdict      otherwise ──▶ dissent
type poll struct {
	probe    *probe
	round    uint32
	passed   bool
	deadline time.Time
	answers  map[netip.AddrPort]Ballot
}

func (v *poll) open() bool { return v.probe.poll == v }

// answerTime allows for a run that is under way, one more, and lost datagrams.
func (p *probe) answerTime() time.Duration { return 2*p.Check.Timeout + peerTimeout }

// propose opens a poll if this director's finding would change or confirm the verdict.
func (c *Core) propose(p *probe, now time.Time) {
	confirms := c.isLone(p) && len(c.voters) > 1 && !p.local
	if p.finding == health.Unknown || p.finding == p.status() && !confirms || p.poll != nil || now.Before(p.nextPoll) || !c.settled {
		return
	}
	if p.local {
		c.decide(p, 1, 0, now)
		return
	}
	c.round++
	v := &poll{p, c.round, p.finding == health.Up, now.Add(p.answerTime()), map[netip.AddrPort]Ballot{}}
	if p.poll = v; len(c.voters) > 1 {
		c.counters.Votes++
	}
	if c.tally(v, now); v.open() {
		c.polls = append(c.polls, v)
		c.ask(v, now)
	}
}

func (c *Core) ask(v *poll, now time.Time) {
	for _, p := range c.voters {
		if _, answered := v.answers[p.addr]; !answered && p != c.self {
			c.post(p, Ballot{Probe: v.probe.sharedID, Round: v.round, Passed: v.passed}.AppendQuestion(c.item[:0]), now)
		}
	}
}

// pursuePolls follows deadlines and changes of the group, and repeats questions.
func (c *Core) pursuePolls(now time.Time) {
	c.polls = slices.DeleteFunc(c.polls, func(v *poll) bool { return !v.open() })
	for _, v := range c.polls {
		if c.tally(v, now); v.open() && c.random.IntN(len(c.polls)) < maxReminders {
			c.ask(v, now)
		}
	}
}

// answer replies with this director's latest result. If that contradicts the question, the
// server may just have changed, so the probe runs at once. The asker repeats a question that
// gets no reply.
func (c *Core) answer(from *peer, b Ballot, now time.Time) {
	switch p := c.findProbe(b.Probe); {
	case p == nil:
		c.Drop("other_config")
	case b.Unable:
		p.noteAbsentReader(from, now)
	case p.unable() || p.local || p.isAgent():
		b.Unable = true
		c.post(from, b.AppendAnswer(c.item[:0]), now)
	default:
		// A run that has just begun to hang leaves an old pass, which must not outvote a failure.
		agrees, validFor := (p.last == health.Up) == b.Passed, p.Check.Interval
		if agrees {
			validFor = max(validFor, p.Check.Timeout)
		}
		recent := now.Sub(p.lastAt) <= validFor+2*beatEvery
		if !agrees || !recent {
			c.RunNow(p.TargetCheck)
		}
		if b.Passed = p.last == health.Up; recent {
			c.post(from, b.AppendAnswer(c.item[:0]), now)
		}
	}
}

func (c *Core) count(from *peer, b Ballot, now time.Time) {
	if p := c.findProbe(b.Probe); p != nil && p.poll != nil && p.poll.round == b.Round {
		p.poll.answers[from.addr] = b
		c.tally(p.poll, now)
	}
}

// votes counts the answers. This director's own vote is a yes.
func (c *Core) votes(v *poll, now time.Time) (yes, no, awaited int) {
	for _, p := range c.voters {
		switch answer, answered := v.answers[p.addr]; {
		case p == c.self, answer.Unable:
		case answered && answer.Passed == v.passed:
			yes++
		case answered:
			no++
		case now.Before(v.deadline):
			awaited++
		}
	}
	return yes + 1, no, awaited
}

// tally closes a poll once its outcome is certain. A blind director polls only to learn
// whether it is still blind.
func (c *Core) tally(v *poll, now time.Time) {
	p, isVoter := v.probe, slices.Contains(c.voters, c.self)
	yes, no, awaited := c.votes(v, now)
	vetoed := !v.passed && c.releasedOwnersMayPass(v, now)
	switch {
	case awaited > 0 && (vetoed || yes <= no+awaited && no <= yes+awaited):
	case vetoed, yes < no, yes == no && !(isVoter && v.passed && c.passWinsTie(p)):
		p.poll = nil
		if p.dissent++; p.dissent >= maxDissent {
			p.nextPoll = now.Add(dissentPause)
			c.setMissed(p, !v.passed && p.status() == health.Up)
		}
	case !isVoter, p.finding == p.status() && (yes == 1 || !c.isLone(p)):
		p.endDissent()
	case !v.passed && c.mayBeCutOff(p, now):
		c.holdBack(p, now)
	default:
		p.poll = nil
		c.decide(p, yes, no, now)
	}
}

// releasedOwnersMayPass reports whether a director of version 0.2.0 may undo a failure. That version
// takes a server back when the two voters with the highest scores pass it. The server would flap
// if the majority insisted, so the majority misses it instead.
func (c *Core) releasedOwnersMayPass(v *poll, now time.Time) (released bool) {
	if !c.exactNames {
		return false
	}
	id := v.probe.sharedID
	byScore := slices.SortedFunc(slices.Values(c.voters), func(a, b *peer) int { return cmp.Compare(b.score(id), a.score(id)) })
	for _, owner := range byScore[:min(2, len(byScore))] {
		answer, answered := v.answers[owner.addr]
		if passes := answer.Passed && !answer.Unable; owner == c.self || !passes && (answered || !now.Before(v.deadline)) {
			return false
		}
		released = released || !owner.ChecksAll
	}
	return released
}

// passWinsTie reports whether a server is up if half of the voters reach it. A tie usually
// keeps the verdict. But a lasting one must not keep a whole service down: its servers
// enter, and the directors that miss them become blind.
func (c *Core) passWinsTie(p *probe) bool {
	needed := func(u use) bool { return !c.hasUndisputedServer(u.service) }
	return p.status() == health.Unknown || c.isLone(p) || p.dissent >= maxDissent-1 && slices.ContainsFunc(p.uses, needed)
}

func (c *Core) hasUndisputedServer(s *service) bool {
	return slices.ContainsFunc(s.Servers, func(server health.Server) bool {
		row, _ := s.entry.Row(server.Addr)
		return row.Weight > 0 && !c.anyProbe(&server, func(p *probe) bool { return p.status() == health.Down || p.disputed })
	})
}

// endDissent closes p's poll and forgets the lost ones.
func (p *probe) endDissent() { p.poll, p.dissent, p.nextPoll = nil, 0, time.Time{} }
