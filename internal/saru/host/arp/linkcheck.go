package arp

import (
	"time"

	"saru/internal/base/task"
)

const (
	// sharedRequestTime is for how long one share's request also serves the others on its interface.
	// Their ticks fall together.
	sharedRequestTime = 10 * time.Millisecond
	// minCheckGap makes the shares ask at the same ticks: at the default lease, at every second one.
	minCheckGap = 75 * time.Millisecond
	// extraHosts is how many further hosts are asked once a second when the usual one has not answered.
	// One of them must be found before the director concludes that its link is at fault.
	extraHosts = 3
	// searchTime is for how long after the last reply that goes on. Then the hosts take turns.
	searchTime = 5 * time.Second
	// silentLANGap is the least time between two of those turns, for all shares together.
	silentLANGap = 400 * time.Millisecond
	// lossMemory is for how long a lost request is remembered. A link that loses enough probes for an
	// alarm seldom passes that many seconds' requests.
	lossMemory = 30 * time.Second
	// maxReadsPerCall bounds the messages that one call of ReadReply takes.
	maxReadsPerCall = 16
)

// Ask checks the link, unless another share has just done so. It reports whether the reply to that
// request has been read already. tick is the time until the share's next tick. A check may be held
// until then, which leaves the host one of its two ticks to answer.
func (p *Port) Ask(tick time.Duration) (isAnswered bool) {
	now := p.agent.now()
	if p.lacksNeededRouter() || p.checkLink(now, min(minCheckGap, tick*3/2)) {
		return false
	}
	if now-p.agent.checkedAt.get() < sharedRequestTime {
		return now-p.lastReplyAt < sharedRequestTime
	}
	p.heldAt = now
	return false
}

// SendHeldRequest is called at each tick. It sends the check that Ask has held, unless another share
// has sent one since.
func (p *Port) SendHeldRequest() {
	if p.heldAt != 0 {
		now := p.agent.now()
		p.checkLink(now, now-p.heldAt)
		p.heldAt = 0
	}
}

func (p *Port) lacksNeededRouter() bool {
	return p.config.NeedsRouter && p.agent.list.Load().find(func(h host) bool { return h.role == Router }) == nil
}

// checkLink asks the best host that has answered the previous check, or else searches for one. It
// does nothing and returns false if the previous check of any share is younger than gap.
func (p *Port) checkLink(now, gap time.Duration) bool {
	a := p.agent
	list := a.list.Load().forLinkCheck()
	previousAt := a.checkedAt.get()
	last, answeredAt := list.findLastAnswerer()
	wasAnswered := last != nil && answeredAt >= previousAt
	isLANSilent := !wasAnswered && now-answeredAt >= searchTime
	if isLANSilent {
		gap = max(gap, silentLANGap)
	}
	if !a.checkedAt.renew(now, gap) {
		return false
	}
	if usual := list.find(func(h host) bool { return h.answeredAt.get() >= previousAt }); usual != nil {
		p.askHost(usual, mandatory)
		return true
	}
	task.Wake(p.listNeeded)
	if isLANSilent {
		p.askAnotherHost(now, list, mandatory)
		return true
	}
	a.lostAt.set(now)
	p.askHost(last, mandatory)
	if now-a.searchedAt.get() >= time.Second {
		p.searchHosts(now, list)
	}
	return true
}

// searchHosts asks further hosts of the link check. Neighbours get the requests that are left, and at least one.
func (p *Port) searchHosts(now time.Duration, checked hostList) {
	asked := 0
	for asked < extraHosts && p.askAnotherHost(now, checked, urgent) {
		asked++
	}
	if all := p.agent.list.Load(); all.asksNeighbours {
		neighbours := hostList{hosts: all.hosts[len(all.forLinkCheck().hosts):]}
		for range max(1, extraHosts-asked) {
			if p.askAnotherHost(now, neighbours, urgent) {
				asked++
			}
		}
	}
	if asked > 0 {
		p.agent.searchedAt.set(now)
	}
}

func (p *Port) askAnotherHost(now time.Duration, list hostList, urgency priority) bool {
	h := list.findLikeliest(now, func(h host) bool {
		mayStillAnswer := h.isAwaited.Load() && !h.isSilent(now)
		return h.askedAt.get() < now && !mayStillAnswer
	})
	return h != nil && p.askHost(h, urgency)
}

// ReadReply reads what has arrived, and reports whether a host of the link check has answered. With
// Config.AsksNeighbours it also reports the answer of any other host.
func (p *Port) ReadReply(isDirector func(mac [6]byte) bool) (isAnswered, hasNeighbourAnswered bool) {
	for range maxReadsPerCall {
		r, ok := p.receive()
		if !ok {
			break
		}
		list := p.agent.list.Load()
		h := list.findAddr(r.addr)
		if h == nil || isDirector(r.source) {
			continue
		}
		now := p.agent.now()
		h.noteAnswer(now, r.mac)
		if checked := list.forLinkCheck(); checked.findAddr(r.addr) != nil {
			p.lastReplyAt = now
			isAnswered = true
		} else if p.config.AsksNeighbours {
			hasNeighbourAnswered = true
		}
	}
	return isAnswered && !p.lacksNeededRouter(), hasNeighbourAnswered
}

// HasLostRequests reports whether the link or a host has lately lost a link check. Any goroutine may
// call it.
func (p *Port) HasLostRequests() bool { return p.agent.now()-p.agent.lostAt.get() < lossMemory }
