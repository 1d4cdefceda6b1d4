package core

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"time"

	"saru/health"
)

const (
	maxNotes      = 1 << 18
	noteValueSize = 4
)

// A SharedNote records on all directors how often something was done, such as sending an alert.
type SharedNote struct {
	Count uint32
	// WrittenAt is when the note was written. It is zero if there is no note.
	WrittenAt time.Time
}

// Note returns the shared count and time that SetNote last stored for a subject, on any
// director.
func (c *Core) Note(subject string) SharedNote {
	r := c.store.records[recordKey(kindNote, subject)]
	if r == nil {
		return SharedNote{}
	}
	return SharedNote{binary.BigEndian.Uint32([]byte(r.value)), r.writtenAt}
}

// SetNote stores a count and the current time for a subject on all directors. It reports false
// if there are too many notes.
func (c *Core) SetNote(subject string, count uint32, now time.Time) bool {
	return c.writeRecord(recordKey(kindNote, subject), string(binary.BigEndian.AppendUint32(nil, count)), now)
}

// JobRank returns this director's place, from 0, in an order of the directors that they all
// compute alike for the named job, such as sending an alert. Directors with another
// configuration count too.
func (c *Core) JobRank(job string) (rank int) {
	id := recordKey(kindNote, job).ID
	for _, p := range c.peers {
		if p.rendezvousScore(id) > c.self.rendezvousScore(id) {
			rank++
		}
	}
	return rank
}

// A server is readmitted when a drain, a forced verdict or an agent's down or drain flag ends,
// and its slow start begins then. A director may learn of that late, or not at all, so the
// time is shared as a note on the server. The note's value is a hash of the service, so that a
// receiver knows which service's weights to compute again.

// readmissionTolerance is how much later than the shared time this director may see a server
// come back from a drain, and still take both for the same event.
const readmissionTolerance = time.Second

func readmissionNoteValue(id health.ServiceID) string {
	key := recordKey(kindNote, id.String())
	return string(key.ID[:noteValueSize])
}

func (c *Core) applyNoteRecord(r *record) bool {
	for _, s := range c.slowStartServicesByNote[r.value] {
		s.hasNewReadmissionNote = true
		c.invalidateEntry(s)
	}
	return len(r.value) == noteValueSize
}

// recordReadmissionCause records when a drain, a forced verdict or an agent's flag of the
// service last changed. If that brings a server back, its slow start begins at that time.
func (s *serviceState) recordReadmissionCause(at time.Time) {
	if at.After(s.readmissionCauseAt) {
		s.readmissionCauseAt = at
	}
}

// shareSlowStartTimes finds the servers of s that have just come back from a drain, and
// publishes when. It copies the published times to health.State.Readmitted, so that a slow
// start is equal on all directors.
func (c *Core) shareSlowStartTimes(s *serviceState, now time.Time) {
	at, changed := cmp.Or(s.readmissionCauseAt, now), s.hasNewReadmissionNote
	s.readmissionCauseAt, s.hasNewReadmissionNote = time.Time{}, false
	s.UpdateReadmissions(&c.state, now)
	if s.SlowStart == 0 || s.hasLoopbackCheck {
		return
	}
	for i := range s.Servers {
		m := dependentServer{s, &s.Servers[i]}.member()
		readmittedAt, noted := c.state.Readmitted[m]
		isNew := readmittedAt.Equal(now)
		if keptOut := noted && readmittedAt.IsZero(); keptOut || !isNew && !changed {
			continue
		}
		key := recordKey(kindNote, fmt.Sprint("released ", m.Service, " ", m.Server))
		if r := c.store.records[key]; isNew && c.isStartupDone && (r == nil || at.Sub(r.writtenAt) > readmissionTolerance) {
			c.publishRecord(record{Key: key, precedence: precedenceNormal, value: readmissionNoteValue(s.ID), writtenAt: at}, now)
		}
		if r := c.store.records[key]; r != nil {
			c.state.Readmitted[m] = r.writtenAt
			// During the startup, a server without a note was not really readmitted: the peers
			// would have one.
		} else if !c.isStartupDone {
			delete(c.state.Readmitted, m)
		}
	}
}
