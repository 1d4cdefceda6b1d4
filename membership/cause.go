package membership

import "saru/internal/primary"

// A Cause is the reason why the master has left a director out of a new assignment.
type Cause uint8

// The causes, numbered as on the wire. String describes each.
const (
	Unknown Cause = iota
	HasLeft
	IsUnreachable
	IsDeaf
	WasRestarted
	IsLeaving
	Drains
	HadToClose
	ReachesLess
	IsDegraded
	WasSlow
	IsNotPrimary
	numCauses
)

var causeText = [numCauses]string{
	"has no share by the master's view", "has left", "is unreachable", "does not hear the master", "was restarted", "is leaving", "drains",
	"had to close its share", "reaches fewer ping nodes or voters than others", "is degraded", "was too slow", "is not the primary",
}

func (c Cause) String() string { return causeText[min(c, numCauses)%numCauses] }

// causeOfLostSeat returns why the director s is no longer in the assignment, as this node sees
// it.
func (c *Core) causeOfLostSeat(s *Seat) Cause {
	state := c.state
	flags := c.heartbeatFlags()
	inc := c.cfg.Incarnation
	failedTrackers := c.countFailedTrackers()
	if s.Node != c.id {
		p := c.peer(s.Node)
		switch {
		case p == nil || !p.hasHeartbeat:
			return Unknown
		case p.incarnation != s.Inc:
			return WasRestarted
		case p.hasLeft() && p.hasFlag(FlagAside) && p.hearsNothing():
			return IsDeaf
		case p.hasLeft() && p.hasFlag(FlagAside):
			return WasSlow
		case p.hasLeft():
			return HasLeft
		case !p.isHeard() || c.isHeartbeatOverdue(p):
			return IsUnreachable
		case c.isDeafForWholeLease(p):
			return IsDeaf
		}
		state = p.heartbeat.State
		flags = p.heartbeat.Flags
		inc = p.incarnation
		failedTrackers = p.heartbeat.failedTrackers()
	}
	switch {
	case inc != s.Inc:
		return WasRestarted
	case failedTrackers > 0 && flags&FlagLeave == 0 && state == Ready:
		return IsDegraded
	case c.primaryStateOf(s.Node) == primary.Standby && flags&FlagLeave == 0:
		return IsNotPrimary
	case flags&(FlagGoing|FlagLeave) != 0:
		return IsLeaving
	case state == Draining:
		return Drains
	case state == Joining || state == Fenced:
		return HadToClose
	case flags&FlagIneligible != 0:
		return ReachesLess
	case flags&FlagDegraded != 0:
		return IsDegraded
	}
	return Unknown
}

// lostSeats returns the directors that are in the assignment before but not in seats, each
// with the cause.
func (c *Core) lostSeats(before *Assignment, seats []Seat) (gone []LostSeat) {
	if before == nil {
		return nil
	}
	now := Assignment{Seats: seats}
	for i := range before.Seats {
		if s := &before.Seats[i]; now.findSeat(s.Node, s.Inc) == nil {
			gone = append(gone, LostSeat{s.Node, c.causeOfLostSeat(s)})
		}
	}
	return gone
}

// causeFor returns the cause that the assignment records for leaving the node id out.
func (a *Assignment) causeFor(id NodeID) Cause {
	for _, g := range a.Gone {
		if g.Node == id {
			return g.Why
		}
	}
	return Unknown
}
