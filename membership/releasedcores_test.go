//go:build released

package membership

import (
	"net/netip"
	"time"

	"saru/partition"
	"saru/test/lib/released"
	old "saru/test/lib/released/newest/membership"
	oldpartition "saru/test/lib/released/newest/partition"
)

// A releasedCore is a Core of the newest release. Its methods translate between that release's types and today's.
type releasedCore struct {
	*old.Core
	decoder old.Decoder
}

var newestRelease = &release{
	newCore: func(cfg Config, now time.Duration) simCore {
		return &releasedCore{Core: old.New(released.Convert[old.Config](cfg), now)}
	},
}

func toTodaysSet(from oldpartition.Set) (to partition.Set) {
	for bucket := range from.All() {
		to.Add(bucket)
	}
	return to
}

func toReleasedSet(from partition.Set) (to oldpartition.Set) {
	for bucket := range from.All() {
		to.Add(bucket)
	}
	return to
}

func (c *releasedCore) Actions() (as []Action) {
	for _, a := range c.Core.Actions() {
		as = append(as, Action{
			Kind: Kind(a.Kind), N: a.N, To: NodeID(a.To), Message: releasedMessage{encoder: a.Message},
			Open: toTodaysSet(a.Open), Rest: toTodaysSet(a.Rest), Gained: toTodaysSet(a.Gained),
			Back: a.Back, Lease: a.Lease, Stage: partition.Stage(a.Stage), IsOnePath: a.IsOnePath,
		})
	}
	return as
}

func (c *releasedCore) Applied(now time.Duration, open, established partition.Set, known bool) {
	c.Core.Applied(now, toReleasedSet(open), toReleasedSet(established), known)
}

func (c *releasedCore) receiveBytes(now time.Duration, frame bool, b []byte) {
	m, err := c.decoder.Decode(b)
	if err != nil {
		panic(err)
	}
	if frame {
		c.NoteFrame(now, m)
	}
	c.Receive(now, m)
}

func (c *releasedCore) Division() Division { return released.Convert[Division](c.Core.Division()) }

func (c *releasedCore) SetLANEvidence(now time.Duration, e LANEvidence, clientHost netip.Addr) {
	c.Core.SetLANEvidence(now, old.LANEvidence(e), clientHost)
}

func (c *releasedCore) IsReachedByFrames(id NodeID) bool {
	return c.Core.IsReachedByFrames(old.NodeID(id))
}

func (c *releasedCore) SetTrackerWeights(now time.Duration, w TrackerWeights) {
	c.Core.SetTrackerWeights(now, released.Convert[old.TrackerWeights](w))
}

// A reportingCore takes the inputs that only the tests of mixed versions give to either version.
type reportingCore interface {
	SetLANEvidence(now time.Duration, e LANEvidence, clientHost netip.Addr)
	SetTrackerResults(now time.Duration, failed int, withdraw bool)
	NoteClientPackets(now time.Duration)
}

// report gives n such an input.
func (n *simNode) report(f func(c reportingCore, now time.Duration)) {
	n.input(n.run, func() { f(n.activeCore().(reportingCore), n.localTime()) })
}

// A releasedMessage is a message that a release encodes.
type releasedMessage struct {
	encoder interface{ Append(b []byte) []byte }
	Header
}

func (m releasedMessage) Append(b []byte) []byte { return m.encoder.Append(b) }

func (m releasedMessage) header() *Header { return &m.Header }
