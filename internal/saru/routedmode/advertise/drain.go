package advertise

import "time"

const (
	// routerPatience is how long a drain lets the routers, or a cloud's balancer, take to follow.
	routerPatience = 30 * time.Second
	// stopPatience replaces routerPatience when saru stops.
	stopPatience = 10 * time.Second
	// lastDirectorPatience replaces both when the packets have nowhere else to go.
	lastDirectorPatience = 3 * time.Second
	// HandOverTimeout bounds one request to syncd to hand its connections over.
	HandOverTimeout = 5 * time.Second
	// MaxDrainTime bounds a drain with the longest share.route.linger.
	MaxDrainTime = routerPatience + time.Minute + 4*HandOverTimeout
)

// A Drain decides when a director that has given up its preferred route gets no more packets.
type Drain struct {
	// BeganAt is when the route changed.
	BeganAt time.Time
	// Linger is share.route.linger.
	Linger     time.Duration
	IsStopping bool
	// TrustedUntil is how long a balancer may still send new clients, however silent they are now.
	TrustedUntil time.Time
	// OthersLackSession means that other directors are fit, but none reports a BGP session for an address
	// family of this one. They may have just started, and be about to connect.
	OthersLackSession bool
}

// Progress is the result of Drain.Judge.
type Progress uint8

// The values of Progress.
const (
	DrainGoesOn Progress = iota
	// DrainIsComplete means that no packet has come for the time Linger.
	DrainIsComplete
	// DrainIsStuck means that packets come later than the routers' delay explains.
	DrainIsStuck
)

// Judge returns the drain's progress. isLastDirector means that the routers have no better route.
func (d Drain) Judge(now, lastPacketAt time.Time, isLastDirector bool) Progress {
	patience := d.choosePatience(isLastDirector)
	age := now.Sub(d.BeganAt)
	linger := d.Linger
	if d.OthersLackSession {
		// The packets may have ended because of a session that has not been reported yet.
		linger = max(linger, sessionReportDelay)
	}
	isQuiet := now.Sub(lastPacketAt) >= linger && lastPacketAt.Before(now)
	switch {
	case now.Before(d.TrustedUntil) && age < patience:
		return DrainGoesOn
	case age >= linger && isQuiet:
		return DrainIsComplete
	case lastPacketAt.Sub(d.BeganAt) >= patience:
		return DrainIsStuck
	}
	return DrainGoesOn
}

func (d Drain) choosePatience(isLastDirector bool) time.Duration {
	switch {
	case isLastDirector && !d.OthersLackSession:
		return lastDirectorPatience
	case d.IsStopping:
		return stopPatience
	}
	return routerPatience
}
