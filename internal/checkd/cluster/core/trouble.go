package core

import (
	"cmp"
	"fmt"
	"time"
)

// Trouble says why this director may send clients to servers that do not answer, or returns "". No verdict
// changes in that state, so the operator must learn of it in another way.
func (c *Core) Trouble(now time.Time) string {
	for _, p := range c.probes {
		if p.heldLong(now) {
			return "failing servers stay in use: no peer, server or cluster.gateway answers, so this director may be cut off"
		}
	}
	return cmp.Or(c.inability(), c.misses())
}

// countProbes returns the number of probes of which something holds, and the first of them.
func (c *Core) countProbes(holds func(*probe) bool) (count int, first *probe) {
	for _, p := range c.probes {
		if holds(p) {
			count, first = count+1, cmp.Or(first, p)
		}
	}
	return count, first
}

// inability describes the probes that this director is unable to run, or returns "".
func (c *Core) inability() string {
	if count, first := c.countProbes((*probe).unable); count > 0 {
		return fmt.Sprintf("%d checks cannot run on this director, so dead servers may stay in use; check %s: %s", count, first.Check.Name, first.obstacle)
	}
	return ""
}

// misses describes the probes that fail on this director alone, or returns "".
func (c *Core) misses() string {
	if count, first := c.countProbes((*probe).isMissed); count > 0 {
		return fmt.Sprintf("%d checks fail on this director and pass on others, so look at its path to these servers; check %s of %v: %s",
			count, first.Check.Name, first.Target.Addr(), first.cause)
	}
	return ""
}

// warn asks for a log line, at most once a minute.
func (c *Core) warn(now time.Time) {
	if now.Sub(c.warned) >= time.Minute {
		c.warned, c.news.Trouble = now, true
	}
}
