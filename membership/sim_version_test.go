package membership

import (
	"time"

	"saru/partition"
)

// A simCore is a simulated node's Core, of this version or of a released one.
type simCore interface {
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
	receiveBytes(now time.Duration, frame bool, b []byte)
}

// An adaptiveCore is a simCore that can shorten its lease.
type adaptiveCore interface {
	Interval() time.Duration
	Pinged(now time.Duration, beat uint64)
}

// A dividingCore is a simCore that takes part in changes of division.
type dividingCore interface {
	Division() Division
	Withdraw(now time.Duration) bool
	Prepared(now time.Duration, shape uint64)
	Entered(now time.Duration, token uint64)
}

// A linkCore is a simCore that checks its link and knows its paths.
type linkCore interface {
	NoteLinkReply(now time.Duration)
	IsReachedByFrames(id NodeID) bool
}

// A release is a released version that a node can run, see TestClusterWorksWithReleasedNodes.
type release struct {
	newCore func(cfg Config, now time.Duration) simCore
}

func (n *simNode) dividingCore() dividingCore { return n.activeCore().(dividingCore) }

func (n *simNode) linkCore() linkCore { return n.activeCore().(linkCore) }

func (n *simNode) activeCore() simCore {
	if n.releasedCore != nil {
		return n.releasedCore
	}
	return n.core
}

// receiveBytes decodes and handles a message that came as a datagram, or as a frame to the
// shared MAC.
func (c *Core) receiveBytes(now time.Duration, frame bool, b []byte) {
	m, err := Decode(b)
	if err != nil {
		panic(err)
	}
	if frame {
		c.NoteFrame(now, m)
	}
	c.Receive(now, m)
}
