// Package filechange keeps a changed file from moving clients while it has reached only some directors.
// It covers the numbers that directors compare in their heartbeats: ping nodes and priorities.
//
// Directors may also differ for good, as when each pings its own router. So the rules do not stop
// comparing while the files differ. They leave out only the difference that a change has caused.
package filechange

// A Report is what a director announces of its file. It is zero without ping nodes and priorities, and
// in releases up to 0.5.0.
type Report struct {
	// PingListID identifies the list of ping nodes. It is 0 for an empty list.
	PingListID uint32
	// LostPingNodes counts the ping nodes that do not answer. It leaves out those that have not answered
	// since a reload added them, and those that all directors missed while they had the same list.
	LostPingNodes uint8
	// PrioritiesID identifies the priorities and the trackers' weights. It is 0 without priorities.
	PrioritiesID uint32
	// AwaitsPriorities means that the sender owns the share, and that a change of the priorities has
	// reached only some directors.
	AwaitsPriorities bool
}

// A State is one director's part in the rules. The zero value is a director that has just started.
type State struct {
	Pings      Pings
	Priorities Priorities
}

// A Slot holds a State inside the struct that embeds it, and adds no exported name to that struct.
type Slot struct{ state State }

func (s *Slot) fileChangeState() *State { return &s.state }

// Of returns the State of a struct that embeds a Slot, such as membership.Core.
func Of(holder interface{ fileChangeState() *State }) *State { return holder.fileChangeState() }
