package peer

import (
	"testing"
	"testing/synctest"
	"time"

	"saru/internal/seal"
	"saru/syncproto/peer/peertest"
)

// A replay of an earlier run is no namesake. A running one is, until it falls silent.
func TestNamesakeOrReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		kr := keys(t, keyA)
		s, _ := session(t, kr, "d1", silent{peertest.New(1).Node(1)})
		hear := func(clock uint64) {
			hb := heartbeat{incarnation: 1, clock: clock, lowest: 1, port: 1, name: "d1"}
			d, _ := seal.NewSealer(kr, purposeDatagram).Seal(nil, hb.append(nil, s.self))
			s.receive(d, from, true)
		}
		if hear(s.incarnation - 1); s.NameConflict() != "" {
			t.Error("a replay counts as a namesake")
		}
		ahead := s.incarnation + uint64(time.Hour/time.Microsecond)
		if hear(ahead); s.NameConflict() == "" {
			t.Error("a namesake was missed")
		}
		if s.cfg.Clock.Now() < ahead {
			t.Error("a namesake whose clock is ahead would take this node for a replay")
		}
		if time.Sleep(namesakeFor); s.NameConflict() != "" {
			t.Error("a silent namesake still counts")
		}
	})
}
