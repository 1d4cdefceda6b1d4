package ambient

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"time"
)

const (
	// usualShortest and usualLongest outlast the time that saru takes to act on failed probes.
	usualShortest, usualLongest = 18 * time.Second, 28 * time.Second
	// instantLength is how long the clients keep their habits after an event that is over at once.
	instantLength = 5 * time.Second
)

// A Habit is what a client does during an event. It keeps its connections open under every habit.
type Habit int32

const (
	// Connects uses the open connections, and makes new ones all the time.
	Connects Habit = iota
	// OnlyKeeps uses the open connections, as the pool of a database's client does.
	OnlyKeeps
	// IsSilent sends nothing.
	IsSilent
)

func (h Habit) String() string { return [...]string{"connects", "only keeps", "is silent"}[h] }

// An Event is a kind with all that chance adds to it.
type Event struct {
	Kind   Kind
	Length time.Duration
	// Near is the habit of the client on the LAN, and Far that of the client behind the router.
	Near, Far Habit
	// HasStrangers lets strangers knock at an open, a closed and a filtered port meanwhile.
	HasStrangers bool
}

func (e Event) String() string {
	text := fmt.Sprintf("%s for %v (near client %v, far client %v", e.Kind, e.Length, e.Near, e.Far)
	if e.HasStrangers {
		text += ", strangers"
	}
	return text + ")"
}

// Draw returns a random event of a kind.
func Draw(r *rand.Rand, kind Kind) Event {
	e := Event{Kind: kind, Length: drawLength(r, kind.Traits()), HasStrangers: r.IntN(4) == 0}
	if r.IntN(2) == 0 {
		e.Near = OnlyKeeps
		e.Far = OnlyKeeps
	}
	// Many sites have all their clients behind the router.
	if r.IntN(2) == 0 {
		e.Near = IsSilent
	}
	switch kind {
	case RouterDropsAnswers:
		// The far client's handshakes must be the only sign of this outage.
		e.Far = Connects
		e.HasStrangers = false
	case RouterDiesWithOwner, RouterDiesWithStandby:
		// Only the near client can show that the survivor serves.
		e.Near = Connects
	case ClientsOnlyKeep:
		e.Near = OnlyKeeps
		e.Far = OnlyKeeps
	case ClientsFallSilent:
		e.Near = IsSilent
		e.Far = IsSilent
	case StrangersKnock, StrangersWithoutStandby:
		e.HasStrangers = true
	}
	if kind.Traits().IsOverload {
		e.Far = Connects
	}
	return e
}

func drawLength(r *rand.Rand, t Traits) time.Duration {
	if t.IsInstant {
		return instantLength
	}
	shortest := cmp.Or(t.shortest, usualShortest)
	spread := cmp.Or(t.longest, usualLongest) - shortest
	return shortest + time.Duration(r.Float64()*float64(spread)).Round(100*time.Millisecond)
}
