package prober

import (
	"testing"
	"time"

	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/proberules"
)

func TestLastDirectorWithDeadServerGivesWayToReturningPeer(t *testing.T) {
	var g ownServerGate
	describe := func() fault.Fault { return g.describeFault([]uint16{80}) }
	var in ownServerInput
	listener := proberules.Listening
	update := func(now time.Duration) {
		in.server.Update(now, proberules.ServerReading{Listener: listener, HasClients: true})
		g.update(now, in)
	}
	update(60 * time.Second)
	listener = proberules.NotListening
	update(70 * time.Second)

	in.peers = []proberules.OwnerNotice{{}}
	update(71 * time.Second)
	if f := describe(); !f.FailsClients || f.Effect() != fault.EffectWarn {
		t.Errorf("beside a peer without a server the fault is %+v, want a warning that clients fail", f)
	}
	in.peers[0].IsListening = true
	update(72 * time.Second)
	if f := describe(); !f.Degrades() {
		t.Errorf("beside a peer with a server the fault is %+v, want one that degrades", f)
	}
	listener = proberules.Listening
	update(73 * time.Second)
	if f := describe(); f.IsActive() {
		t.Errorf("after the server's return the fault is %+v", f)
	}
}

// A firewall may keep the probes out, and a container may have replaced the server.
func TestStoppedServerClosesGateUnlessProbesAreAccepted(t *testing.T) {
	for areProbesAccepted, want := range map[bool]gateState{false: gateClosed, true: gateOpen} {
		var g ownServerGate
		in := ownServerInput{areProbesAccepted: areProbesAccepted, peers: []proberules.OwnerNotice{{IsListening: true}}}
		in.server.Update(time.Minute, proberules.ServerReading{Listener: proberules.Listening, HasClients: true})
		in.server.Update(2*time.Minute, proberules.ServerReading{Listener: proberules.NotListening, HasClients: true})
		g.update(2*time.Minute, in)
		if g.state != want {
			t.Errorf("probes are accepted: %t; the gate's state is %d, want %d", areProbesAccepted, g.state, want)
		}
	}
}
