package membership

import (
	"time"

	"saru/partition"
)

// An engine is a simulated node's Core, of this version or of another.
type engine interface {
	Tick(now time.Duration)
	Wake(now time.Duration)
	Next() time.Duration
	Actions() []Action
	Applied(now time.Duration, open, rest partition.Set, known bool)
	BarrierDone(now time.Duration, token uint64)
	SetGate(now time.Duration, full, cold bool)
	SetReach(now time.Duration, nodes int)
	Drain(now time.Duration, on bool)
	Leave(now time.Duration)
	Gone() bool
	hear(now time.Duration, frame bool, b []byte)
}

// newReleased returns a Core of the released version, see TestBesideTheReleasedVersion.
var newReleased func(cfg Config, now time.Duration) engine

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
		c.Frame(now, m)
	}
	c.Receive(now, m)
}
