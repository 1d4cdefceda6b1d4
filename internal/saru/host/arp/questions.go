package arp

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/base/task"
	"saru/internal/kernel/nl"
	"saru/partition/lan"
)

const (
	// SurveyInterval is how often a host is asked while some director's frames are missing.
	SurveyInterval = 500 * time.Millisecond
	// AnswerLifetime is for how long a host counts as heard then. It is asked several times meanwhile.
	AnswerLifetime = 3 * SurveyInterval
	// A virtual address is asked for up to vipAttempts times, vipAttemptTime apart.
	vipAttempts    = 3
	vipAttemptTime = 200 * time.Millisecond
)

// retry calls send until the budget lets it succeed. It returns false if ctx ends first.
func retry(ctx context.Context, send func() bool) bool {
	for !send() {
		if !task.Pause(ctx, budgetRetryInterval) {
			return false
		}
	}
	return true
}

// AskRouters asks the default routers that nobody has asked for the given time.
func (p *Port) AskRouters(ctx context.Context, age time.Duration) {
	for _, h := range p.agent.list.Load().hosts {
		if h.role == Router {
			retry(ctx, func() bool { return p.agent.now()-h.askedAt.get() < age || p.askHost(&h, prompt) })
		}
	}
}

// RouterMAC returns the MAC of a default router, or zero if none on this LAN answers or is static.
func (p *Port) RouterMAC(is4 bool) [6]byte {
	router := p.agent.list.Load().find(func(h host) bool { return h.role == Router && h.addr.Is4() == is4 })
	switch {
	case router == nil:
		return [6]byte{}
	case router.staticMAC != [6]byte{}, router.isSilent(p.agent.now()):
		return router.staticMAC
	}
	return router.mac()
}

// RoleOf returns the role of a host. One that is not listed is a Neighbour.
func (p *Port) RoleOf(a netip.Addr) Role {
	if h := p.agent.list.Load().findAddr(a); h != nil {
		return h.role
	}
	return Neighbour
}

// Survey returns the best role among the hosts that have answered lately, and not before start. Call
// it often: it keeps asking that host, and each call tries one that has a better role.
func (p *Port) Survey(start time.Time) Role {
	now := p.agent.now()
	since := start.Sub(p.agent.epoch)
	list := p.agent.list.Load()
	isDue := func(h host) bool { return h.askedAt.get() < max(since, now-SurveyInterval) }
	role, toBeat := Nobody, Nobody
	if best := list.find(func(h host) bool { return h.answeredAt.get() >= max(since, now-AnswerLifetime) }); best != nil {
		role = best.role
		// A host that has fallen silent must be replaced before its answer expires.
		if !best.isSilent(now) {
			toBeat = role
		}
		if isDue(*best) {
			p.askHost(best, urgent)
		}
	}
	// A director without any frames is fenced within a lease, unless it hears more than neighbours.
	if h := list.find(func(h host) bool { return h.role < min(toBeat, Neighbour) && h.askedAt.get() < since }); h != nil {
		p.askHost(h, urgent)
	} else if h := list.findLikeliest(now, func(h host) bool { return h.role < toBeat && isDue(h) }); h != nil {
		p.askHost(h, paced)
	}
	return role
}

// ShowPresence broadcasts an ARP request that needs no answer, for the other directors' lan.Survey to
// see. It does so once in a SurveyInterval, however often it is called.
func (p *Port) ShowPresence() {
	if !p.agent.presenceShownAt.renew(p.agent.now(), SurveyInterval) {
		return
	}
	if own := p.agent.list.Load().chooseSource(netip.Addr{}); p.maySend(own, urgent) {
		p.sendRequest(own, own, broadcastMAC)
	} else {
		p.agent.presenceShownAt.set(0)
	}
}

// AskForAwaitedNeighbours asks the hosts whose answer the kernel awaits, beginning with the routers. The
// kernel learns from the replies. It asks again within a second itself, so no request waits for the budget.
func (p *Port) AskForAwaitedNeighbours() {
	if !p.agent.awaitedAskedAt.renew(p.agent.now(), time.Second) {
		return
	}
	awaited := nl.ListAwaitedNeighbours(p.ifindex)
	slices.SortStableFunc(awaited, func(a, b netip.Addr) int { return int(p.RoleOf(a)) - int(p.RoleOf(b)) })
	// No task lists the hosts of a share's further interfaces.
	sources := hostList{ownIPv4: p.listOwnIPv4()}
	for _, a := range awaited[:min(len(awaited), maxNeighbours)] {
		urgency := prompt
		if p.RoleOf(a) == Router {
			urgency = urgent
		}
		if p.maySend(a, urgency) {
			p.sendRequest(sources.chooseSource(a), a, broadcastMAC)
		}
	}
}

// AskForVIP sends one request for a virtual address, when the budget allows. With IPv4 it is a probe
// (RFC 5227), so that no director takes this one for a client. With IPv6 it is none, because a host
// would answer a probe to all nodes, and so draw the clients to itself.
func (p *Port) AskForVIP(ctx context.Context, vip netip.Addr) {
	if retry(ctx, func() bool { return p.maySend(vip, paced) }) {
		p.sendRequest(netip.IPv4Unspecified(), vip, broadcastMAC)
	}
}

// IsVIPAnswered reports whether another host answers for a virtual address.
func (p *Port) IsVIPAnswered(ctx context.Context, vip netip.Addr) (bool, error) {
	if vip.Is6() {
		found, err := lan.Probe(ctx, p.config.Device, []netip.Addr{vip}, vipAttempts*vipAttemptTime)
		return found[vip] != nil, err
	}
	// The replies on the Port's own socket belong to the engine.
	listener := Port{ifindex: p.ifindex, ndFD: -1}
	if err := listener.openARP(); err != nil {
		return false, err
	}
	defer unix.Close(listener.arpFD)
	for range vipAttempts {
		p.AskForVIP(ctx, vip)
		task.Pause(ctx, vipAttemptTime)
		for r, ok := listener.receive(); ok && ctx.Err() == nil; r, ok = listener.receive() {
			if r.addr == vip {
				return true, nil
			}
		}
	}
	return false, ctx.Err()
}
