// Package choice decides which real server has the clients of a service with primary = true.
// It does no I/O and reads no clock.
//
//	primary ◀── it alone passes ── standby ── it passes beside the primary ──▶ barred
//	   └──────── it fails ────────▶   ◀──────────────── it fails ────────────────┘
//
// What must hold:
//
//   - The primary keeps the clients until it fails, or the operator names another server.
//   - A server becomes the primary only after each rival has failed a run that began after the
//     server had passed. So of two that pass, neither is chosen for being the quicker.
//   - A barred server is not chosen even if the primary dies, because it lacks the primary's data.
//   - A switchover bars nobody, however late the old primary's verdict follows.
package choice

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"saru/health"
)

// MaxServers is the most servers that such a service may have. The directors share a Choice as one
// record, whose size is limited.
const MaxServers = 16

// A Choice is what the directors remember of one service. The zero value has no primary.
type Choice struct {
	// Primary is the server that has the clients. It is invalid if there is none.
	Primary netip.AddrPort `json:"primary,omitzero"`
	// Former is the server that had the clients last, and still has their open connections. It is valid only
	// while there is no Primary, and gives that server no advantage.
	Former netip.AddrPort `json:"former,omitzero"`
	// Barred has the servers that passed beside a primary, and have not failed since.
	Barred []netip.AddrPort `json:"barred,omitempty"`
}

// A Server is what one director knows of a real server.
type Server struct {
	Addr netip.AddrPort
	// Verdict is the status on which the directors agree.
	Verdict health.Status
	// PassingSince is when the first of this director's latest consecutive passes ended, and
	// LastPassAt is when the last of them began. Both are zero after a failure.
	PassingSince, LastPassAt time.Time
	// LastFailureAt is when the latest run began. It is zero unless that run failed.
	LastFailureAt time.Time
}

func (s *Server) hasFailedSince(t time.Time) bool {
	return s.Verdict == health.Down && !s.LastFailureAt.IsZero() && !s.LastFailureAt.Before(t)
}

// passesBeside reports whether each of the two servers has passed a run that began after the other
// had passed.
func (s *Server) passesBeside(other *Server) bool {
	return s.LastPassAt.After(other.PassingSince) && other.LastPassAt.After(s.PassingSince)
}

// Equal reports whether two choices are the same.
func (c Choice) Equal(other Choice) bool {
	return c.Primary == other.Primary && c.Former == other.Former && slices.Equal(c.Barred, other.Barred)
}

// WithPrimary returns the choice after the operator has named the primary.
func (c Choice) WithPrimary(server netip.AddrPort) Choice {
	return Choice{Primary: server, Barred: slices.DeleteFunc(slices.Clone(c.Barred), func(a netip.AddrPort) bool { return a == server })}
}

// Next returns the choice that follows from the servers' state. learnedAt is when this director
// learned of c. Runs that began before then undo nothing, since c may rest on later ones.
func (c Choice) Next(servers []Server, learnedAt time.Time) (next Choice) {
	var primary Server
	if i := slices.IndexFunc(servers, func(s Server) bool { return s.Addr == c.Primary }); i >= 0 {
		primary = servers[i]
	}
	var candidates []Server
	for _, s := range servers {
		staysBarred := slices.Contains(c.Barred, s.Addr) && !s.hasFailedSince(learnedAt)
		isSecond := s.Addr != c.Primary && s.Verdict == health.Up && s.passesBeside(&primary)
		if staysBarred || isSecond {
			next.Barred = append(next.Barred, s.Addr)
		} else {
			candidates = append(candidates, s)
		}
	}
	if primary.Addr.IsValid() && !primary.hasFailedSince(learnedAt) {
		next.Primary = primary.Addr
	} else {
		next.Primary = findOnlyPassing(candidates, learnedAt)
	}
	if !next.Primary.IsValid() {
		next.Former = cmp.Or(c.Primary, c.Former)
	}
	return next
}

// findOnlyPassing returns the server that passes while all others fail, or the invalid address.
func findOnlyPassing(servers []Server, learnedAt time.Time) netip.AddrPort {
	for _, s := range servers {
		mayPassToo := func(other Server) bool { return other.Addr != s.Addr && !other.hasFailedSince(s.PassingSince) }
		if s.Verdict == health.Up && s.LastPassAt.After(learnedAt) && !slices.ContainsFunc(servers, mayPassToo) {
			return s.Addr
		}
	}
	return netip.AddrPort{}
}

// ListRefused returns the servers that get no clients although they pass, apart from one that only
// waits for the end of a switchover. isPrimaryForced is true if no switchover can end, because the
// primary counts as up by the operator's order.
func (c Choice) ListRefused(servers []Server, isPrimaryForced bool) []netip.AddrPort {
	var barred, waiting []netip.AddrPort
	for _, s := range servers {
		switch {
		case s.Addr == c.Primary, s.Verdict == health.Down:
		case slices.Contains(c.Barred, s.Addr):
			barred = append(barred, s.Addr)
		case s.Verdict == health.Up:
			waiting = append(waiting, s.Addr)
		}
	}
	if len(waiting) > 1 || isPrimaryForced {
		return append(barred, waiting...)
	}
	return barred
}
