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

// With a division by address alone, no probe may land anywhere, so nothing else would tell.
func TestServerThatNeverListenedIsReportedWhereProbesCannotReachIt(t *testing.T) {
	for name, c := range map[string]struct {
		in   ownServerInput
		want gateState
	}{
		"out of the probes' reach": {ownServerInput{mayMissProbes: true}, gateRefusing},
		"probes will tell":         {ownServerInput{}, gateOpen},
		"a container may serve":    {ownServerInput{mayMissProbes: true, mayUseDNAT: true}, gateOpen},
		"something answers":        {ownServerInput{mayMissProbes: true, areProbesAccepted: true}, gateOpen},
	} {
		var g ownServerGate
		c.in.peers = []proberules.OwnerNotice{{}}
		c.in.server.Update(time.Minute, proberules.ServerReading{Listener: proberules.NotListening, HasClients: true})
		if g.update(time.Minute, c.in); g.state != c.want {
			t.Errorf("%s: the gate's state is %d, want %d", name, g.state, c.want)
		}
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
