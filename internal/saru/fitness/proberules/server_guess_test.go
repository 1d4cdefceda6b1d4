package proberules

import (
	"testing"
	"time"
)

func TestServerGuessWarnsOnlyOfALostService(t *testing.T) {
	type input struct {
		Ports                                       []uint16
		HasClients, IsStartingServer, PeerHadServer bool
	}
	type phase struct {
		duration time.Duration
		in       input
	}
	owner := func(d time.Duration, ports ...uint16) phase {
		return phase{d, input{Ports: ports, HasClients: true}}
	}
	standby := func(d time.Duration, ports ...uint16) phase { return phase{d, input{Ports: ports}} }
	const short, long = 10 * time.Second, 10 * time.Minute
	for _, c := range []struct {
		name      string
		phases    []phase
		isMissing bool
	}{
		{"a web server stops", []phase{owner(short, 22, 80, 7000), owner(short, 22, 7000)}, true},
		{"an unknown server stops", []phase{owner(short, 22, 7000, 9100), owner(short, 22, 9100)}, true},
		{"it stopped on the standby", []phase{standby(long, 80), standby(long), owner(short)}, true},
		{"a script had started it", []phase{standby(long), owner(short), owner(short, 5432), owner(short)}, true},
		{"it was installed later", []phase{owner(long), owner(2*time.Hour, 80), owner(short)}, true},
		{"only the peer had one", []phase{{short, input{HasClients: true, PeerHadServer: true}}}, true},

		{"a gateway", []phase{owner(long, 22)}, false},
		{"an agent is removed", []phase{owner(long, 22, 9100, 40000), owner(long, 22)}, false},
		{"another program stops", []phase{owner(long, 80, 7000), owner(long, 80)}, false},
		{"an experiment ends", []phase{owner(long), owner(long, 8080), owner(long)}, false},
		{"an experiment on the standby ends", []phase{standby(long), standby(long, 8080), standby(long), owner(long)}, false},
		{"the server moves to another port", []phase{owner(long, 80), owner(long, 443)}, false},
		{"it restarts", []phase{owner(long, 80), owner(3 * time.Second)}, false},
		{"it is repaired", []phase{owner(long, 80), owner(long), owner(time.Second, 80)}, false},
		{"a script stops it on the standby", []phase{owner(long, 80), standby(long)}, false},
		{"a script is starting it", []phase{owner(long, 80), {long, input{HasClients: true, IsStartingServer: true}}}, false},
	} {
		var g ServerGuess
		var o ServerObserver
		var now time.Duration
		isMissing := false
		for _, p := range c.phases {
			for end := now + p.duration; now < end; now += time.Second {
				listener := g.FindListener(now, p.in.Ports, &o, p.in.PeerHadServer)
				o.Update(now, ServerReading{Listener: listener, HasClients: p.in.HasClients, IsStartingServer: p.in.IsStartingServer})
				isMissing = o.MissedFor() >= ServerStartTime
			}
		}
		if isMissing != c.isMissing {
			t.Errorf("%s: a server is missing: %t, want %t", c.name, isMissing, c.isMissing)
		}
	}
}
