package linkcheck

import (
	"net/netip"
	"slices"
	"time"
)

const (
	// extraHosts is how many further hosts are asked at once when the usual one has not answered.
	// One of them must be found before the director concludes that it is deaf.
	extraHosts = 3
	// extraInterval is the least time between two such searches.
	extraInterval = time.Second
	// searchTime is for how long after the last reply several hosts are asked at once.
	searchTime = 5 * time.Second
	// bestHostRetryInterval is how often the best host is tried while another one is in use.
	bestHostRetryInterval = 10 * time.Second
)

// A target is a host to ask. Its MAC is zero if the request must be broadcast.
type target struct {
	addr netip.Addr
	mac  [6]byte
}

// A chooser decides whom to ask. Its lists of hosts have the best host first.
type chooser struct {
	// current is the best host that has answered lately.
	current target
	// isAnswered is set once a host has answered since the last request.
	isAnswered  bool
	lastReplyAt time.Time
	lastExtraAt time.Time
	// nextIndex is where the search through the hosts goes on.
	nextIndex int
}

// appendTargets appends the hosts that get the next request.
func (c *chooser) appendTargets(all []target, now time.Time, hosts []netip.Addr) []target {
	wasAnswered := c.isAnswered
	c.isAnswered = false
	switch {
	case wasAnswered:
		all = append(all, c.current)
		if len(hosts) > 0 && hosts[0] != c.current.addr && now.Sub(c.lastExtraAt) >= bestHostRetryInterval {
			c.lastExtraAt = now
			all = append(all, target{addr: hosts[0]})
		}
		c.nextIndex = 0
	case now.Sub(c.lastReplyAt) < searchTime:
		// The host may have a new MAC, as after a failover of the router.
		all = append(all, target{addr: c.current.addr})
		if now.Sub(c.lastExtraAt) >= extraInterval {
			c.lastExtraAt = now
			all = c.appendNextHosts(all, hosts, extraHosts)
		}
	default:
		all = c.appendNextHosts(all, hosts, 1)
	}
	return all
}

// hasTargets reports whether appendTargets would append any host.
func (c *chooser) hasTargets(now time.Time, hosts []netip.Addr) bool {
	return len(hosts) > 0 || c.isAnswered || now.Sub(c.lastReplyAt) < searchTime
}

// hasLostRequest reports whether the last request is unanswered, although a host answered just before.
func (c *chooser) hasLostRequest(now time.Time) bool {
	return !c.isAnswered && now.Sub(c.lastReplyAt) < searchTime
}

// appendNextHosts appends up to count hosts that all lacks. The hosts take turns.
func (c *chooser) appendNextHosts(all []target, hosts []netip.Addr, count int) []target {
	for range hosts {
		if count == 0 {
			break
		}
		next := target{addr: hosts[c.nextIndex%len(hosts)]}
		c.nextIndex++
		if !slices.Contains(all, next) {
			all = append(all, next)
			count--
		}
	}
	return all
}

// noteReply records a reply, and reports whether it came from a host that may be asked.
func (c *chooser) noteReply(now time.Time, from target, hosts []netip.Addr) bool {
	rank := slices.Index(hosts, from.addr)
	if rank < 0 && from.addr != c.current.addr {
		return false
	}
	currentRank := slices.Index(hosts, c.current.addr)
	isBetter := rank >= 0 && (currentRank < 0 || rank < currentRank)
	c.recordReply(now, from, isBetter)
	return true
}

// recordReply records a reply that counts. isBetter means that its host ranks above the current one.
func (c *chooser) recordReply(now time.Time, from target, isBetter bool) {
	if isBetter || !c.isAnswered {
		c.current = from
	}
	c.isAnswered = true
	c.lastReplyAt = now
}
