package core

import (
	"cmp"
	"fmt"
	"time"

	"saru/health"
)

// A slow start begins when a drain, a forced verdict or an agent's word ends. A director may
// learn of that late, or not at all, so the time is a note on the server. The note's value is a
// hash of the service, which says whose entry it changes.

// sameRelease is how much the directors' times of one release may differ.
const sameRelease = time.Second

func releaseValue(id health.ServiceID) string {
	key := keyOf(kindNote, id.String())
	return string(key.ID[:noteSize])
}

func (c *Core) applyNote(r *record) bool {
	for _, s := range c.slowServices[r.value] {
		s.releasesChanged = true
		c.touch(s)
	}
	return len(r.value) == noteSize
}

// noteCause records when an order or a word was given that may release a server.
func (s *service) noteCause(at time.Time) {
	if at.After(s.causedAt) {
		s.causedAt = at
	}
}

// shareReleases updates health.State.Released for the servers of s.
func (c *Core) shareReleases(s *service, now time.Time) {
	at, changed := cmp.Or(s.causedAt, now), s.releasesChanged
	s.causedAt, s.releasesChanged = time.Time{}, false
	if s.UpdateReadmissions(&c.state, now); s.SlowStart == 0 || s.local {
		return
	}
	for i := range s.Servers {
		m := use{s, &s.Servers[i]}.member()
		released, noted := c.state.Readmitted[m]
		isNew := released.Equal(now)
		if keptOut := noted && released.IsZero(); keptOut || !isNew && !changed {
			continue
		}
		key := keyOf(kindNote, fmt.Sprint("released ", m.Service, " ", m.Server))
		if r := c.store.records[key]; isNew && c.settled && (r == nil || at.Sub(r.since) > sameRelease) {
			c.publish(record{Key: key, standing: firm, value: releaseValue(s.ID), since: at}, now)
		}
		if r := c.store.records[key]; r != nil {
			c.state.Readmitted[m] = r.since
		} else if !c.settled { // the peers have a note if the release was a real one
			delete(c.state.Readmitted, m)
		}
	}
}
