package arp

import (
	"cmp"
	"encoding/binary"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// AnswerTimeout is the time that a host has to answer. Link checks have a timeout of their own.
const AnswerTimeout = 500 * time.Millisecond

// Agents has the agents of one process. The zero value is ready.
type Agents struct{ byDevice sync.Map }

func (all *Agents) agentOf(device string) *agent {
	fresh := &agent{epoch: time.Now().Add(-time.Hour)}
	fresh.list.Store(&hostList{})
	a, _ := all.byDevice.LoadOrStore(device, fresh)
	return a.(*agent)
}

// An agent is what the shares on one interface have in common.
type agent struct {
	// epoch lies in the past, so that the time 0 is long ago.
	epoch  time.Time
	budget budget
	// list is replaced as a whole, so that an engine never waits for a lock.
	list atomic.Pointer[hostList]
	// vipCount is the number of IPv4 addresses that the shares announce.
	vipCount atomic.Int64

	// These are the times of the last link check, lost link check, and search for another host.
	checkedAt, lostAt, searchedAt instant
	// These are the times at which some share last did a job that serves all.
	standInAskedAt, presenceShownAt, awaitedAskedAt instant

	// mu guards ports, their findings, and the replacement of list.
	mu    sync.Mutex
	ports []*Port
}

func (a *agent) now() time.Duration { return time.Since(a.epoch) }

// A Role says how a host is known. A lower one is better evidence that clients reach this director.
type Role uint8

// These are the roles. A Client has asked some director for a virtual address, or has connected to one.
const (
	Router Role = iota
	Client
	PingNode
	Neighbour
	Nobody
)

// A host is an entry of a hostList. Its record outlasts the list.
type host struct {
	addr netip.Addr
	role Role
	// staticMAC is zero unless the host has a static neighbour entry.
	staticMAC [6]byte
	*record
}

// A record has the last request to a host, and its last answer.
type record struct {
	askedAt, answeredAt instant
	// firstAskedAt is the time of the first request since the last answer, if isAwaited is set.
	firstAskedAt instant
	isAwaited    atomic.Bool
	answeredMAC  atomicMAC
}

func (r *record) noteRequest(now time.Duration) {
	if !r.isAwaited.Load() {
		r.firstAskedAt.set(now)
	}
	r.askedAt.set(now)
	r.isAwaited.Store(true)
}

func (r *record) noteAnswer(now time.Duration, mac [6]byte) {
	r.answeredMAC.set(mac)
	r.answeredAt.set(now)
	r.isAwaited.Store(false)
}

// mac returns the MAC of the last answer, or zero.
func (r *record) mac() [6]byte { return r.answeredMAC.get() }

// An atomicMAC is a MAC for concurrent use.
type atomicMAC struct{ packed atomic.Uint64 }

func (m *atomicMAC) set(mac [6]byte) {
	var b [8]byte
	copy(b[:], mac[:])
	m.packed.Store(binary.BigEndian.Uint64(b[:]))
}

func (m *atomicMAC) get() [6]byte {
	var b [8]byte
	binary.BigEndian.PutUint64(b[:], m.packed.Load())
	return [6]byte(b[:])
}

func (r *record) isSilent(now time.Duration) bool {
	return r.isAwaited.Load() && now-r.firstAskedAt.get() >= AnswerTimeout
}

// A hostList has the hosts that may be asked, in the order of their roles.
type hostList struct {
	hosts []host
	// ownIPv4 has the interface's own addresses, with the lengths of their subnets.
	ownIPv4 []netip.Prefix
	// trustsNeighbours is set if any share on the interface has Config.TrustsNeighbours.
	trustsNeighbours bool
	// asksNeighbours is the same for Config.AsksNeighbours.
	asksNeighbours bool
}

// forLinkCheck returns the hosts whose answers show that clients reach this director. A mere neighbour,
// such as a real server, may be cut off together with the director, which would then depose a peer that
// serves. So neighbours count only where no better host is known.
func (l *hostList) forLinkCheck() hostList {
	isKnown := func(h host) bool { return h.role == Router || h.role < Neighbour && h.answeredAt.get() > 0 }
	firstNeighbour := slices.IndexFunc(l.hosts, func(h host) bool { return h.role == Neighbour })
	if firstNeighbour < 0 || l.trustsNeighbours || l.find(isKnown) == nil {
		return *l
	}
	return hostList{hosts: l.hosts[:firstNeighbour]}
}

// find returns the first host that matches, or nil.
func (l *hostList) find(matches func(host) bool) *host {
	if i := slices.IndexFunc(l.hosts, matches); i >= 0 {
		return &l.hosts[i]
	}
	return nil
}

func (l *hostList) findAddr(a netip.Addr) *host {
	return l.find(func(h host) bool { return h.addr == a })
}

// findLastAnswerer returns the host that has answered last and the time of that, or nil and 0.
func (l *hostList) findLastAnswerer() (last *host, at time.Duration) {
	for i, h := range l.hosts {
		if answeredAt := h.answeredAt.get(); answeredAt > at {
			last = &l.hosts[i]
			at = answeredAt
		}
	}
	return last, at
}

// findLikeliest returns the matching host that is most likely to answer, or nil. The latest answer
// ranks first, hosts that were never asked follow, and silent ones take turns.
func (l *hostList) findLikeliest(now time.Duration, matches func(host) bool) (best *host) {
	rank := func(r *record) time.Duration {
		if r.isSilent(now) {
			return r.askedAt.get()
		}
		return -r.answeredAt.get()
	}
	for i, h := range l.hosts {
		if matches(h) && (best == nil || rank(h.record) < rank(best.record)) {
			best = &l.hosts[i]
		}
	}
	return best
}

// chooseSource returns the source for an ARP request to a host. Routers ignore a source outside their
// subnet. The result is 0.0.0.0 if the interface has no address of its own.
func (l *hostList) chooseSource(to netip.Addr) netip.Addr {
	if len(l.ownIPv4) == 0 {
		return netip.IPv4Unspecified()
	}
	inSubnet := slices.IndexFunc(l.ownIPv4, func(p netip.Prefix) bool { return p.Contains(to) })
	return l.ownIPv4[max(inSubnet, 0)].Addr()
}

// setFindings replaces the hosts that one share has found, and merges those of all shares.
func (a *agent) setFindings(p *Port, found []host, ownIPv4 []netip.Prefix) {
	a.mu.Lock()
	defer a.mu.Unlock()
	p.findings = found
	a.mergeFindingsLocked(ownIPv4)
}

func (a *agent) mergeFindingsLocked(ownIPv4 []netip.Prefix) {
	next := &hostList{ownIPv4: ownIPv4}
	var all []host
	for _, port := range a.ports {
		all = append(all, port.findings...)
		if port.config.TrustsNeighbours {
			next.trustsNeighbours = true
		}
		if port.config.AsksNeighbours {
			next.asksNeighbours = true
		}
	}
	old := a.list.Load()
	// The kernel forgets idle neighbours, and gossip forgets what a dead peer has named.
	checked := old.forLinkCheck()
	if last, _ := checked.findLastAnswerer(); last != nil {
		kept := host{addr: last.addr, role: Neighbour}
		// A former router still leads to clients, but must not pass for the default router.
		if last.role <= Client {
			kept.role = Client
		}
		all = append(all, kept)
	}
	slices.SortStableFunc(all, func(x, y host) int { return cmp.Compare(x.role, y.role) })
	for _, h := range all {
		if next.findAddr(h.addr) != nil {
			continue
		}
		h.record = new(record)
		if known := old.findAddr(h.addr); known != nil {
			h.record = known.record
		}
		next.hosts = append(next.hosts, h)
	}
	a.list.Store(next)
}
