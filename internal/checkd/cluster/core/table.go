package core

import (
	"slices"
	"time"

	"saru/health"
)

// A service is a health.Service and the state of its entry in the table.
type service struct {
	*health.Service
	entry    *health.Entry
	quorum   Key // of its record; zero without hysteresis
	outdated bool
	timed    bool // the entry may change as time passes
	hasMiss  bool // This director misses one of its probes.
	local    bool // It has a local probe, so each director keeps its own hysteresis.

	releasesChanged bool      // A note has come; see shareReleases.
	causedAt        time.Time // This is the time of the latest order or word since the last refresh.
}

// Table returns the current table. An unchanged entry keeps its slice of
// rows, which nobody may modify.
func (c *Core) Table(now time.Time) health.Table {
	c.refresh(now)
	return slices.Clone(c.table)
}

func (c *Core) touch(s *service) {
	if !s.outdated {
		s.outdated, c.outdated, c.urgent = true, append(c.outdated, s), true
	}
}

// refresh computes the outdated entries.
func (c *Core) refresh(now time.Time) {
	for i := 0; i < len(c.outdated); i++ { // a record that is written here may add a service
		s := c.outdated[i]
		c.shareReleases(s, now)
		e := s.GuardedEntry(&c.state, c.lone, now)
		if s.hasMiss {
			c.avoidMissed(s, &e)
		}
		if e.Quorate != s.entry.Quorate || !slices.Equal(e.Rows, s.entry.Rows) {
			*s.entry, c.news.Table = e, true
		}
		// Hysteresis depends on the past, which each director saw in its own order.
		unrecorded := e.Quorate != c.state.Quorate[s.ID] || c.store.records[s.quorum] == nil
		switch {
		case s.Hysteresis == 0 || !c.settled:
		case s.local:
			c.state.Quorate[s.ID] = e.Quorate
		case unrecorded && c.leads(s.quorum.ID, nil):
			c.write(s.quorum, string([]byte{packFlags(e.Quorate)}), now)
		}
		s.timed = s.hasMiss || slices.ContainsFunc(e.Rows, func(r health.Row) bool { return r.Reason == health.Starting || r.Reason == health.Spared })
		s.outdated = false
	}
	c.outdated = c.outdated[:0]
}

// wasServing reports whether the kernel gave traffic to a server of s other than the fallback.
func (c *Core) wasServing(s *service) bool {
	return slices.ContainsFunc(s.Servers, func(server health.Server) bool {
		return c.state.Adopted[use{s, &server}.member()] > 0 && (s.Fallback == nil || s.Fallback.Addr != server.Addr)
	})
}

func (c *Core) touchQuorums() {
	for _, s := range c.services {
		if s.Hysteresis > 0 {
			c.touch(s)
		}
	}
}

func (c *Core) applyQuorum(r *record) bool {
	s := c.quorums[r.Key]
	if s == nil || len(r.value) != 1 {
		return false
	}
	if !s.local {
		c.state.Quorate[s.ID] = r.value[0]&1 != 0
		c.touch(s)
	}
	return true
}
