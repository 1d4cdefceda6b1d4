package drain

import (
	"cmp"
	"slices"
	"time"

	"saru/internal/saru/verdict"
	"saru/membership"
)

const (
	// AlarmDelay is how long the routers may take to notice that a director has gone.
	AlarmDelay = 3 * time.Second
	// departureMemory is for how long a sender counts as cut off, unless it has all clients. It may never call again.
	departureMemory = 10 * time.Minute
)

// A Departure is a director that has gone while clients' packets still came to it.
type Departure struct {
	Director string
	verdict.Misdirected
	// At is when the director was found gone. It is zero while the director is heard.
	At time.Time
	// HasOtherSenders means that packets of another sender have reached a director since.
	HasOtherSenders bool
}

// IsOnlyRouter reports whether all clients seem to be behind the sender. A VPN gateway is a router too.
func (d *Departure) IsOnlyRouter() bool { return d.IsRouter && !d.HasOtherSenders }

// IsExpired reports whether the departure is no longer worth an alarm.
func (d *Departure) IsExpired(now time.Time) bool {
	return !d.IsOnlyRouter() && now.Sub(d.At) > departureMemory
}

// Stranded remembers what the other directors have last reported about misdirected packets. A director
// that gets no packet cannot tell an idle site from an outage, but the one that got them could. The
// zero value is ready.
type Stranded struct{ departureByName map[string]Departure }

// Update takes the peers and their reports, and returns the directors that have gone, sorted by name.
func (s *Stranded) Update(now time.Time, peers []membership.MemberInfo, reportOf func(name string) *verdict.Report) (gone []Departure) {
	isPresent := map[string]bool{}
	for _, m := range peers {
		if !m.Heard || m.State == membership.Left.String() {
			continue
		}
		isPresent[m.Name] = true
		switch r := reportOf(m.Name); {
		case r == nil:
		case r.Misdirected == nil:
			s.Forget(m.Name)
		default:
			s.Add(Departure{Director: m.Name, Misdirected: *r.Misdirected})
		}
	}
	for name, d := range s.departureByName {
		if isPresent[name] {
			continue
		}
		if d.At.IsZero() {
			// The director's last report may have come since the previous call.
			if r := reportOf(name); r != nil && r.Misdirected == nil {
				s.Forget(name)
				continue
			}
			d.At = now
			s.departureByName[name] = d
		}
		gone = append(gone, d)
	}
	slices.SortFunc(gone, func(a, b Departure) int { return cmp.Compare(a.Director, b.Director) })
	return gone
}

// Add records a director to which packets are known to go.
func (s *Stranded) Add(d Departure) {
	if s.departureByName == nil {
		s.departureByName = map[string]Departure{}
	}
	if _, isKnown := s.departureByName[d.Director]; isKnown || len(s.departureByName) < membership.MaxNodes {
		s.departureByName[d.Director] = d
	}
}

// Forget records that a director's clients have found another.
func (s *Stranded) Forget(director string) { delete(s.departureByName, director) }
