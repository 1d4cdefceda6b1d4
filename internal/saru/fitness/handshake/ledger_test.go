package handshake

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"saru/partition"
)

var web = netip.MustParseAddrPort("192.0.2.10:80")

// A scene feeds a Ledger as a Sampler would.
type scene struct {
	Ledger
	round   Round
	offer   Offer
	now     time.Time
	waiting []Sample
}

func newScene(offer Offer) *scene {
	s := &scene{offer: offer, now: time.Unix(1e9, 0)}
	s.round.FindOffer = func(netip.AddrPort) Offer { return s.offer }
	s.play()
	return s
}

func (s *scene) play(begun ...[]Sample) *Findings {
	s.now = s.now.Add(RoundInterval)
	s.round.Samples = append(slices.Concat(begun...), s.waiting...)
	s.waiting = nil
	for _, sample := range s.round.Samples {
		if sample.State == Waiting && sample.Age < maxAge {
			sample.Age++
			s.waiting = append(s.waiting, sample)
		}
	}
	return s.AddRound(s.now, s.round)
}

// calls returns count handshakes of one client.
func calls(client, count int, state State) []Sample {
	addr := netip.AddrFrom4([4]byte{10, byte(client >> 16), byte(client >> 8), byte(client)})
	return slices.Repeat([]Sample{{Client: netip.AddrPortFrom(addr, 4000), Service: web, State: state}}, count)
}

// strangers returns handshakes of clients that come in no other round.
func strangers(round, count int, state State) (all []Sample) {
	for i := range count {
		all = append(all, calls(1000*(round+1)+i, 1, state)...)
	}
	return all
}

func areNoProbesAccepted(netip.AddrPort) bool { return false }

func isReported(f *Findings) bool { return f.Fault(areNoProbesAccepted).IsActive() }

func TestServiceFailsOnlyIfKnownClientsFailAndNobodyIsServed(t *testing.T) {
	steady := func(all ...[]Sample) func(int) []Sample { return func(int) []Sample { return slices.Concat(all...) } }
	every := func(rounds int, rare, usual []Sample) func(int) []Sample {
		return func(i int) []Sample {
			if i%rounds == rounds-1 {
				return rare
			}
			return usual
		}
	}
	for name, c := range map[string]struct {
		traffic func(round int) []Sample
		// others is how many further clients were served before.
		others                 int
		knownFail, clientsFail bool
	}{
		"all clients fail":           {steady(calls(1, 10, Waiting)), 0, true, true},
		"one failure a second":       {steady(calls(1, 1, Waiting)), 0, true, true},
		"a rare client fails":        {every(3, calls(1, 1, Waiting), nil), 0, true, true},
		"a few of many fail":         {steady(strangers(99, 5, Waiting)), 50, true, true},
		"new clients come in vain":   {func(i int) []Sample { return strangers(i, 10, Waiting) }, 0, false, true},
		"no clients":                 {steady(), 0, false, false},
		"a full server":              {steady(calls(1, 1, Advancing), calls(1, 50, Waiting)), 0, false, false},
		"a server admits a few":      {every(4, calls(1, 1, Completed), calls(1, 50, Waiting)), 0, false, false},
		"half-open checks":           {steady(calls(1, 10, Aborted)), 0, false, false},
		"scanners":                   {func(i int) []Sample { return strangers(i, 1, Waiting) }, 0, false, false},
		"a flood beside clients":     {func(i int) []Sample { return append(strangers(i, 120, Waiting), calls(1, 1, Completed)...) }, 0, false, false},
		"one is banned during night": {steady(calls(1, 1, Waiting)), 50, false, false},
	} {
		s := newScene(Named)
		s.play(calls(1, 100, Completed), strangers(99, c.others, Completed))
		for i := range 40 {
			f := s.play(c.traffic(i))
			facts := f.FactsByService[web]
			isDue := !c.clientsFail || i >= 12
			if isDue && (isReported(f) != c.knownFail || facts.DoClientsFail != c.clientsFail) {
				t.Errorf("%s: after %d s the facts are %+v", name, i+1, facts)
				break
			}
		}
	}
}

// A failover in mode single waits for DoClientsFail. The round of the last served client, the owner's
// decision and the move add up to two seconds, and the manual promises six.
func TestFailingClientsConfirmProbesSoonerThanTheyRaiseAnAlarm(t *testing.T) {
	const confirmAfter, alarmAfter = 4, 5
	for name, c := range map[string]struct {
		traffic  []Sample
		areKnown bool
	}{
		"known clients": {calls(1, 10, Waiting), true},
		"new clients":   {strangers(0, minFailuresOfStrangers, Waiting), false},
	} {
		s := newScene(Named)
		s.play(calls(1, 5, Completed), c.traffic)
		for round := 1; round <= 2*alarmAfter; round++ {
			f := s.play(c.traffic)
			if got := f.FactsByService[web].DoClientsFail; got != (round >= confirmAfter) {
				t.Errorf("%s: %d s after the last served client, DoClientsFail is %v", name, round, got)
			}
			if got := isReported(f); got != (c.areKnown && round >= alarmAfter) {
				t.Errorf("%s: %d s after the last served client, the alarm is %v", name, round, got)
			}
		}
	}
}

func TestFailingClientsAreAnOutageUnlessProbesAreAccepted(t *testing.T) {
	s := newScene(Named)
	s.failForLong()
	f := s.play()
	if !f.Fault(areNoProbesAccepted).FailsClients || f.Fault(func(netip.AddrPort) bool { return true }).FailsClients {
		t.Errorf("the fault is %+v", f.Fault(areNoProbesAccepted))
	}
}

func TestRecentClientsAreCounted(t *testing.T) {
	s := newScene(Unnamed)
	if got := s.play(strangers(0, 7, Completed)).Summary.CountByAddr[web.Addr()]; got != 7 {
		t.Errorf("counted %d clients", got)
	}
	s.now = s.now.Add(recentClientTime)
	if got := s.play().Summary.CountByAddr[web.Addr()]; got != 0 {
		t.Errorf("counted %d old clients", got)
	}
}

func TestSlowClientsAreAnswered(t *testing.T) {
	s := newScene(Named)
	for range 20 {
		for i := range s.waiting {
			if s.waiting[i].Age == maxAge {
				s.waiting[i].State = Completed
			}
		}
		if f := s.play(calls(1, 10, Waiting)); isReported(f) || f.Unanswered > 0 {
			t.Fatalf("found %+v", f)
		}
	}
}

// failForLong serves a client, and then lets it fail.
func (s *scene) failForLong() (wasReported bool) {
	s.play(calls(1, 1, Completed))
	for range windowRounds {
		wasReported = isReported(s.play(calls(1, 10, Waiting)))
	}
	return wasReported
}

func TestOnlyNamedServicesCanFail(t *testing.T) {
	for offer, want := range map[Offer]bool{Named: true, NamedByMark: true, Unnamed: false, NotOffered: false} {
		if got := newScene(offer).failForLong(); got != want {
			t.Errorf("offer %d: reported %v", offer, got)
		}
	}
}

func TestFaultEndsWithAnswersOrWithTheShare(t *testing.T) {
	s := newScene(Named)
	if !s.failForLong() || isReported(s.play(calls(1, 10, Completed))) {
		t.Error("the fault does not end with a round of answers")
	}
	s.failForLong()
	s.round.IsStandingBy = true
	if isReported(s.play()) {
		t.Error("a standby keeps the fault")
	}
}

func TestServicesAreBounded(t *testing.T) {
	samples := calls(1, maxServices+5, Completed)
	for i := range samples {
		samples[i].Service = netip.AddrPortFrom(web.Addr(), uint16(i))
	}
	if f := newScene(Named).play(samples); len(f.FactsByService) != maxServices || f.Skipped != 5 {
		t.Errorf("%d services, %d skipped", len(f.FactsByService), f.Skipped)
	}
}

func TestAnswersOutrankProbesUntilClientsFail(t *testing.T) {
	s := newScene(Named)
	check := ProbeCheck{haveWorked: true}
	expect := func(what string, want bool, rounds int, traffic []Sample) {
		t.Helper()
		var f *Findings
		for range rounds {
			f = s.play(traffic)
			check.NoteProbes(s.now, true)
		}
		if got := check.IsOutrankedBy(f.FactsByService[web], s.now); got != want {
			t.Errorf("after %s the probes are outranked: %v", what, got)
		}
	}
	expect("a fresh answer", true, 1, calls(1, 1, Completed))
	expect("no answer since the probes fail", false, 2, nil)
	expect("a later answer", true, 1, calls(1, 1, Completed))
	expect("a pause", true, 60, nil)
	expect("a flood", true, 60, calls(2, 100, Waiting))
	expect("a client's failure", false, 6, calls(1, 1, Waiting))
	expect("a recovery", true, 3, calls(1, 1, Completed))
	expect("a quiet night", true, 8*3600, nil)
}

func TestHandshakeCountsOnlyIfItsBucketStayed(t *testing.T) {
	divider, err := partition.NewDivider(partition.Plan{VIPs: partition.Hosts(web.Addr()), Buckets: 256, Default: partition.Division{Sense: partition.SrcPort}})
	if err != nil {
		t.Fatal(err)
	}
	var buckets OwnBuckets
	sample := calls(1, 1, Waiting)[0]
	sample.Age = maxAge
	for i, want := range []bool{false, false, false, true} {
		buckets.AddRound(partition.FullSet(256))
		if buckets.Covers(divider, partition.Set{}, sample) != want {
			t.Errorf("after %d rounds with the bucket, want %v", i+1, want)
		}
	}
	buckets.AddRound(partition.Set{})
	if buckets.Covers(divider, partition.Set{}, sample) {
		t.Error("a bucket counts that has moved away")
	}
}

func FuzzParseSlot(f *testing.F) {
	f.Add(append(make([]byte, slotIPHeader), 0x45))
	f.Add(append(make([]byte, slotIPHeader), 0x60))
	f.Fuzz(func(t *testing.T, b []byte) {
		var slot [slotSize]byte
		copy(slot[:], b)
		s, ok := parseSlot(&slot, len(b)%2 == 0)
		if ok != s.Client.IsValid() || s.Client.Addr().BitLen() != s.Service.Addr().BitLen() {
			t.Fatalf("%x is %+v, %v", slot, s, ok)
		}
		if isReported(newScene(Named).play([]Sample{s})) {
			t.Errorf("the one sample %+v makes a fault", s)
		}
	})
}

func TestRemovedServiceIsForgotten(t *testing.T) {
	s := newScene(Named)
	s.play(calls(1, 1, Completed))
	s.offer = NotOffered
	s.now = s.now.Add(2 * clientMemory)
	s.play()
	if f := s.play(); len(f.FactsByService) > 0 {
		t.Errorf("found %+v", f.FactsByService)
	}
}
