package membership

import (
	"time"

	"saru/partition"
)

// An engine is a simulated node's Core, of this version or of another.
type engine interface {
	Tick(now time.Duration)
	Wake(now time.Duration)
	NextWake() time.Duration
	Actions() []Action
	Applied(now time.Duration, open, rest partition.Set, known bool)
	BarrierDone(now time.Duration, token uint64)
	SetGate(now time.Duration, full, cold bool)
	SetReach(now time.Duration, nodes int)
	Drain(now time.Duration, on bool)
	Leave(now time.Duration)
	HasLeft() bool
	hear(now time.Duration, frame bool, b []byte)
}

// An adaptiveEngine is an engine that can shorten its lease.
type adaptiveEngine interface {
	Interval() time.Duration
	Pinged(now time.Duration, beat uint64)
}

// A divider is an engine that takes part in changes of division.
type divider interface {
	Division() Division
	Withdraw(now time.Duration) bool
	Prepared(now time.Duration, shape uint64)
	Entered(now time.Duration, token uint64)
}

// A release is a released version that a node can run, see TestBesideTheReleasedVersion.
type release struct {
	newCore func(cfg Config, now time.Duration) engine
	divides bool // its engine is a divider
}

func (n *simNode) divider() divider { return n.runs().(divider) }

func (n *simNode) runs() engine {
	if n.other != nil {
		return n.other
	}
	return n.core
}

// hear acts on a message that came as a datagram or as a frame to the shared MAC.
func (c *Core) hear(now time.Duration, frame bool, b []byte) {
	m, err := Decode(b)
	if err != nil {
		panic(err)
	}
	if frame {
		c.NoteFrame(now, m)
	}
	c.Receive(now, m)
}
