package balancer

import (
	"maps"
	"net/netip"
	"sync"
	"time"
)

const (
	// maxInterval is the longest pause between two checks of one host that counts as regular.
	maxInterval = 35 * time.Second
	// failuresToNotice is how many checks a balancer is given to take a director out.
	failuresToNotice = 3
	// maxCheckers bounds the hosts that are remembered. Those of one balancer check alike, so any
	// of them can stand for the rest.
	maxCheckers = 64
)

// Checks remembers how often other hosts ask for /fit. The zero value is ready, and safe for
// concurrent use.
type Checks struct {
	mu     sync.Mutex
	byHost map[netip.Addr]checker
}

type checker struct {
	askedAt, passedAt time.Time
	// interval is the longest pause, since several probers may have one address.
	interval time.Duration
}

// Record notes a check, and whether its answer was "fit".
func (c *Checks) Record(now time.Time, from netip.Addr, hasPassed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byHost == nil {
		c.byHost = map[netip.Addr]checker{}
	}
	maps.DeleteFunc(c.byHost, func(_ netip.Addr, h checker) bool { return now.Sub(h.askedAt) > maxInterval })
	h, isKnown := c.byHost[from]
	if isKnown {
		h.interval = max(h.interval, now.Sub(h.askedAt))
	} else if from.IsLoopback() || len(c.byHost) >= maxCheckers {
		return
	}
	h.askedAt = now
	if hasPassed {
		h.passedAt = now
	}
	c.byHost[from] = h
}

// TrustedUntil returns when the last balancer will have noticed, if all further checks fail.
func (c *Checks) TrustedUntil() (until time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, h := range c.byHost {
		if at := h.passedAt.Add(failuresToNotice * h.interval); at.After(until) {
			until = at
		}
	}
	return until
}

// AreComing reports whether some host checks regularly.
func (c *Checks) AreComing(now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, h := range c.byHost {
		if now.Sub(h.askedAt) < 2*h.interval {
			return true
		}
	}
	return false
}
