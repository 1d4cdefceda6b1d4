package health

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// Spared is the reason of a failed server that Service.Guarded keeps in use.
const Spared Reason = "in use: only one director saw it fail"

// GuardWindow is the time in which lone verdicts take out at most half of a service.
const GuardWindow = 10 * time.Second

// Lone lists the probes that a single director found down while their servers were in use.
// The numbers are above 0, and order these verdicts in the same way on all directors.
type Lone map[ProbeID]uint64

// Guarded is like Entry, but limits the harm of a single director that is wrong.
// Lone verdicts take out at most half of the configured weight within GuardWindow; a
// heavier server waits that long. They take out the last server only if the service
// then falls back. A service that fails open spares nobody, because it uses all servers.
func (s *Service) Guarded(st *State, lone Lone, now time.Time) Entry {
	strict, spared := s.Entry(st, now), s.spared(st, lone, now)
	if len(spared) == 0 || slices.ContainsFunc(strict.Rows, func(r Row) bool { return r.Reason == FailedOpen }) {
		return strict
	}
	forced := map[Selector]Status{}
	for _, x := range spared {
		forced[Selector{s.ID, x.server.Addr}] = Up
	}
	lenient := *st
	lenient.Forced = maps.Clone(forced)
	maps.Copy(lenient.Forced, st.Forced)
	e := s.Entry(&lenient, now)
	for i := range e.Rows {
		if row := &e.Rows[i]; forced[Selector{s.ID, row.Addr}] == Up && row.Weight > 0 && row.Reason != FallenBack {
			row.Reason, row.Status = Spared, Down
		}
	}
	return e
}

// Up reports whether the service has its quorum, and not through spared servers alone.
func (e *Entry) Up() bool {
	return e.Quorate && slices.ContainsFunc(e.Rows, func(r Row) bool { return r.Weight > 0 && r.Reason != Spared })
}

// A suspect is a server that only lone verdicts keep out of use.
type suspect struct {
	server *Server
	order  uint64
	out    time.Time // when it leaves
}

// spared lets the suspects leave one after another, and returns those that remain.
func (s *Service) spared(st *State, lone Lone, now time.Time) []suspect {
	if len(lone) == 0 {
		return nil
	}
	var suspects []suspect
	var total int64
	for i := range s.Servers {
		total += int64(s.Servers[i].Weight)
		if x, is := s.suspect(&s.Servers[i], st, lone, now); is {
			suspects = append(suspects, x)
		}
	}
	if len(suspects) == 0 {
		return nil
	}
	slices.SortStableFunc(suspects, func(a, b suspect) int { return cmp.Compare(a.order, b.order) })
	last := len(suspects)
	if !slices.ContainsFunc(s.Servers, func(server Server) bool { return s.row(&server, st, now).Weight > 0 }) {
		last--
	}

	var turn time.Time
	var leaving int64 // the weight of suspects[oldest:i+1]
	oldest := 0
	for i := range last {
		x := &suspects[i]
		turn = later(turn, x.out)
		for leaving += int64(x.server.Weight); 2*leaving > total && oldest < i; oldest++ {
			turn = later(turn, suspects[oldest].out.Add(GuardWindow))
			leaving -= int64(suspects[oldest].server.Weight)
		}
		if 2*leaving > total {
			turn = later(turn, x.out.Add(GuardWindow))
		}
		if x.out = turn; turn.After(now) {
			return suspects[i:]
		}
	}
	if s.canFallBack(st) {
		return nil
	}
	return suspects[last:]
}

func (s *Service) suspect(server *Server, st *State, lone Lone, now time.Time) (x suspect, is bool) {
	m := Member{s.ID, server.Addr}
	for _, p := range server.Probes {
		switch v := st.Verdicts[p.ID]; {
		case p.Check.advisory(), v.Status == Up, v.Status == Unknown && st.Adopted[m] > 0:
		case lone[p.ID] == 0:
			return x, false
		case !is || lone[p.ID] < x.order:
			x, is = suspect{server, lone[p.ID], v.Since}, true
		}
	}
	return x, is && narrowest(st.Forced, m) == Unknown && s.row(server, st, now).Reason == Failed
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
