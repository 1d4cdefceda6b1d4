package handshake

import (
	"net/netip"
	"testing"
)

// repeatSYNs marks handshakes as those of clients that got no reply, and sent the SYN again.
func repeatSYNs(samples []Sample) []Sample {
	for i := range samples {
		samples[i].WasRepeated = true
	}
	return samples
}

// moveToPort makes the handshakes go to another port.
func moveToPort(port int, samples []Sample) []Sample {
	for i := range samples {
		samples[i].Service = netip.AddrPortFrom(web.Addr(), uint16(port))
	}
	return samples
}

func TestOnlyManyRealClientsCountAsTimingOut(t *testing.T) {
	for name, c := range map[string]struct {
		others func(round int) []Sample
		want   bool
	}{
		"new clients":    {func(i int) []Sample { return repeatSYNs(strangers(i, 10, Waiting)) }, true},
		"a flood":        {func(i int) []Sample { return strangers(i, 100, Waiting) }, false},
		"one stranger":   {func(int) []Sample { return repeatSYNs(calls(2, 10, Waiting)) }, false},
		"a guarded port": {func(i int) []Sample { return moveToPort(22, repeatSYNs(strangers(i, 1, Waiting))) }, false},
	} {
		s := newScene(Offered)
		for i := range 30 {
			f := s.play(calls(1, 5, Completed), c.others(i))
			if got := f.AreClientsTimingOut(netip.AddrPort.IsValid); i >= maxAge && got != c.want {
				t.Errorf("%s: after %d s clients time out: %v", name, i+1, got)
				break
			}
		}
	}
}

func TestFailedBurstIsReportedUntilAClientIsAnswered(t *testing.T) {
	s := newScene(Offered)
	s.play(repeatSYNs(calls(1, 10, Waiting)))
	for age := 1; age < 7; age++ {
		if got := s.play().Fault().IsActive(); got != (age >= minFailureSpan) {
			t.Errorf("%d s after the burst there is a fault: %v", age, got)
		}
	}
	if s.play(calls(2, 1, Completed)).Fault().IsActive() {
		t.Error("the fault outlasts an answer")
	}
}

func TestAnyPortCanFailUntilAServiceIsKnown(t *testing.T) {
	s := newScene(MaybeOffered)
	for i := range 30 {
		var scan []Sample
		for port := range 2000 {
			scan = append(scan, moveToPort(1000+2000*i+port, repeatSYNs(calls(3, 1, Waiting)))...)
		}
		if f := s.play(scan); f.Fault().IsActive() || f.Skipped > 0 {
			t.Fatalf("after a scan %v fail, and %d handshakes are skipped", f.Failing, f.Skipped)
		}
	}
	for range windowRounds + maxAge {
		s.play()
	}
	for range 2 {
		if !s.failForLong() {
			t.Error("no fault, although no client was ever answered")
		}
	}
	s.play(moveToPort(443, calls(2, 1, Completed)))
	if s.failForLong() {
		t.Error("a closed port fails beside a service that answers")
	}
}

func TestOnlyFailuresOfMostClientsAreAnOutageOfLoneDirector(t *testing.T) {
	repeating := func(round, count int) []Sample {
		all := strangers(round, count, Waiting)
		for i := range all {
			all[i].WasRepeated = true
		}
		return all
	}
	flood := func(i int) []Sample { return strangers(i, 120, Waiting) }
	for name, c := range map[string]struct {
		offer    Offer
		answered int
		traffic  func(round int) []Sample
		isOutage bool
	}{
		"all clients fail":         {Offered, 10, func(int) []Sample { return calls(1, 10, Waiting) }, true},
		"strangers beside clients": {Offered, 10, func(i int) []Sample { return append(repeating(i, 9), strangers(i+100, 1, Completed)...) }, false},
		"all fail from the start":  {Offered, 0, func(i int) []Sample { return repeating(i, 10) }, true},
		"a rare client fails":      {Offered, 1, func(i int) []Sample { return calls(1, max(1-i%5, 0), Waiting) }, true},
		"one client is banned":     {Offered, 10, func(int) []Sample { return append(calls(1, 4, Waiting), calls(2, 2, Completed)...) }, false},
		"a flood":                  {Offered, 10, flood, false},
		"a flood of an idle port":  {Offered, 0, flood, false},
		"calls to a closed port":   {MaybeOffered, 0, func(i int) []Sample { return repeating(i, 1) }, false},
	} {
		s := newScene(c.offer)
		s.round.IsAlone = true
		s.play(calls(1, c.answered, Completed))
		for i := range 40 {
			got := s.play(c.traffic(i)).Fault()
			if i >= 15 && (!got.IsActive() || got.FailsClients != c.isOutage) {
				t.Errorf("%s: after %d s the fault is %+v", name, i+1, got)
				break
			}
		}
	}
}

func TestHandshakeUnderWayBesideFloodIsNoOutage(t *testing.T) {
	s := newScene(Offered)
	s.round.IsAlone = true
	s.play(calls(1, 1, Completed))
	for i := range windowRounds {
		s.play(strangers(i, 120, Waiting))
	}
	if got := s.play(calls(1, 1, Waiting)).Fault(); !got.IsActive() || got.FailsClients {
		t.Errorf("the fault is %+v", got)
	}
}
