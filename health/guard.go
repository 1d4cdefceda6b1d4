package health

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// Spared is the Reason of a server that only one director saw fail, and that
// Service.GuardedEntry keeps in use for now.
const Spared Reason = "in use: only one director saw it fail"

// GuardWindow limits how fast unconfirmed failures remove servers. Within this time, failures
// that only one director has seen take at most half of a service's weight out of use.
const GuardWindow = 10 * time.Second

// LoneVerdicts lists the checks whose failure only one director has seen, while their servers
// were in use. Each check maps to a number above 0, by which all directors sort these verdicts
// in the same order.
type LoneVerdicts map[TargetCheckID]uint64

// GuardedEntry is like Entry, but limits the harm that one director with wrong results can do.
// Failures that no second director has confirmed take at most half of the configured weight
// out of use within GuardWindow, and a server with more than half of the weight stays in use
// that long. They remove the last server only if the service then uses its fallback. The limit
// does not apply while a service fails open, because it then keeps servers in use anyway.
// Nor does it apply to a service with one primary, whose clients a failed server would harm.
func (s *Service) GuardedEntry(st *State, lone LoneVerdicts, now time.Time) Entry {
	strict, spared := s.Entry(st, now), s.failuresStillInUse(st, lone, now)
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
			failed, _ := strict.Row(row.Addr)
			row.RefusesClients = failed.RefusesClients
		}
	}
	return e
}

// Up reports whether the service has its quorum, and uses at least one server whose Reason is
// not Spared.
func (e *Entry) Up() bool {
	return e.Quorate && slices.ContainsFunc(e.Rows, func(r Row) bool { return r.Weight > 0 && r.Reason != Spared })
}

// An unconfirmedFailure is a real server that would be in use, had not a single director found
// it down.
type unconfirmedFailure struct {
	server *Server
	// verdictOrder is the lowest number that LoneVerdicts has for the server's failed checks.
	// Servers are taken out of use in this order.
	verdictOrder uint64
	// takeOutAt is when the server is taken out of use.
	takeOutAt time.Time
}

// failuresStillInUse schedules the removal of the servers that only one director found down,
// within the limit of GuardWindow. It returns the servers that stay in use at the given time.
func (s *Service) failuresStillInUse(st *State, lone LoneVerdicts, now time.Time) []unconfirmedFailure {
	if len(lone) == 0 || s.HasOnePrimary {
		return nil
	}
	var suspects []unconfirmedFailure
	var total int64
	for i := range s.Servers {
		total += int64(s.Servers[i].Weight)
		if x, is := s.findUnconfirmedFailure(&s.Servers[i], st, lone, now); is {
			suspects = append(suspects, x)
		}
	}
	if len(suspects) == 0 {
		return nil
	}
	slices.SortStableFunc(suspects, func(a, b unconfirmedFailure) int { return cmp.Compare(a.verdictOrder, b.verdictOrder) })
	last := len(suspects)
	if !slices.ContainsFunc(s.Servers, func(server Server) bool { return s.computeRow(&server, st, now).Weight > 0 }) {
		last--
	}

	var nextLeaveAt time.Time
	// leaving is the summed weight of suspects[oldest:i+1], the servers that are taken out
	// within one GuardWindow.
	var leaving int64
	oldest := 0
	for i := range last {
		x := &suspects[i]
		nextLeaveAt = laterOf(nextLeaveAt, x.takeOutAt)
		for leaving += int64(x.server.Weight); 2*leaving > total && oldest < i; oldest++ {
			nextLeaveAt = laterOf(nextLeaveAt, suspects[oldest].takeOutAt.Add(GuardWindow))
			leaving -= int64(suspects[oldest].server.Weight)
		}
		if 2*leaving > total {
			nextLeaveAt = laterOf(nextLeaveAt, x.takeOutAt.Add(GuardWindow))
		}
		x.takeOutAt = nextLeaveAt
		if nextLeaveAt.After(now) {
			return suspects[i:]
		}
	}
	if s.canUseFallbackServer(st) {
		return nil
	}
	return suspects[last:]
}

// findUnconfirmedFailure reports whether a server is out of use only because of failures that
// a single director has seen, and describes the earliest of them.
func (s *Service) findUnconfirmedFailure(server *Server, st *State, lone LoneVerdicts, now time.Time) (x unconfirmedFailure, is bool) {
	m := Member{s.ID, server.Addr}
	for _, p := range server.Probes {
		switch v := st.Verdicts[p.ID]; {
		case p.Check.reportsOnlyLoad(), v.Status == Up, v.Status == Unknown && st.Adopted[m] > 0:
		case lone[p.ID] == 0:
			return x, false
		case !is || lone[p.ID] < x.verdictOrder:
			x, is = unconfirmedFailure{server, lone[p.ID], v.Since}, true
		}
	}
	return x, is && lookupNarrowestSelector(st.Forced, m) == Unknown && s.computeRow(server, st, now).Reason == Failed
}

func laterOf(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
