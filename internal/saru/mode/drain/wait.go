package drain

import "time"

const (
	// RouterPatience is how long a drain lets the routers, or a cloud's balancer, take to follow.
	RouterPatience = 30 * time.Second
	// stopPatience replaces RouterPatience when saru stops.
	stopPatience = 10 * time.Second
	// lastDirectorPatience replaces both when the packets have nowhere else to go.
	lastDirectorPatience = 3 * time.Second
)

// A Wait decides when a director that has given up its preferred route, or its addresses, gets no more packets.
type Wait struct {
	// BeganAt is when the routers were told.
	BeganAt time.Time
	// RequestedAt is when this drain or stop was asked for. If that is later than BeganAt, the patience
	// counts from then, so that a stray packet does not fail a director that was drained long ago.
	RequestedAt time.Time
	// Linger is for how long no packet must have come.
	Linger     time.Duration
	IsStopping bool
	// TrustedUntil is how long a balancer may still send new clients, however silent they are now.
	TrustedUntil time.Time
	// SessionDelay is set if other directors are fit, but none reports a BGP session for an address family
	// of this one. They may have just started. It is how late this director would learn of their session.
	SessionDelay time.Duration
}

// Progress is the result of Wait.Judge.
type Progress uint8

// The values of Progress.
const (
	GoesOn Progress = iota
	// IsComplete means that no packet has come for the time Linger.
	IsComplete
	// IsStuck means that packets come later than the routers' delay explains.
	IsStuck
)

// Judge returns the drain's progress. isLastDirector means that the routers have no better route.
func (w Wait) Judge(now, lastPacketAt time.Time, isLastDirector bool) Progress {
	patience := w.choosePatience(isLastDirector)
	age := now.Sub(w.BeganAt)
	// The packets may have ended because of a session that has not been reported yet.
	linger := max(w.Linger, w.SessionDelay)
	isQuiet := now.Sub(lastPacketAt) >= linger && lastPacketAt.Before(now)
	switch {
	case now.Before(w.TrustedUntil) && age < patience:
		return GoesOn
	case age >= linger && isQuiet:
		return IsComplete
	case lastPacketAt.Sub(w.BeganAt) >= patience && lastPacketAt.Sub(w.RequestedAt) >= patience:
		return IsStuck
	}
	return GoesOn
}

func (w Wait) choosePatience(isLastDirector bool) time.Duration {
	switch {
	case isLastDirector && w.SessionDelay == 0:
		return lastDirectorPatience
	case w.IsStopping:
		return stopPatience
	}
	return RouterPatience
}
