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

func TestOnlyLastingFailuresOfCredibleClientsAreReported(t *testing.T) {
	steady := func(all ...[]Sample) func(int) []Sample { return func(int) []Sample { return slices.Concat(all...) } }
	for name, c := range map[string]struct {
		traffic func(round int) []Sample
		fails   bool
	}{
		"all clients fail":        {steady(calls(1, 10, Waiting)), true},
		"one failure a second":    {steady(calls(1, 1, Waiting)), true},
		"one in twenty fails":     {steady(calls(1, 19, Completed), calls(1, 1, Waiting)), true},
		"only a new client fails": {steady(calls(1, 5, Completed), calls(2, 5, Waiting)), true},
		"each client fails once":  {func(i int) []Sample { return strangers(i, 10, Waiting) }, true},
		"no clients":              {steady(), false},
		"one in a hundred fails":  {steady(calls(1, 99, Completed), calls(1, 1, Waiting)), false},
		"half-open checks":        {steady(calls(1, 10, Aborted)), false},
		"scanners":                {func(i int) []Sample { return strangers(i, 1, Waiting) }, false},
		"a flood beside clients":  {func(i int) []Sample { return append(strangers(i, 120, Waiting), calls(1, 1, Completed)...) }, false},
		"one of many is banned":   {func(i int) []Sample { return append(strangers(i, 9, Completed), calls(1, 9, Waiting)...) }, false},
		"short restarts": {func(i int) []Sample {
			if i%7 < minFailureSpan {
				return calls(1, 10, Waiting)
			}
			return calls(1, 10, Completed)
		}, false},
	} {
		s := newScene(Offered)
		s.play(calls(1, 100, Completed))
		for i := range 40 {
			isDue := !c.fails || i >= 6
			if got := s.play(c.traffic(i)).Fault(); isDue && got.IsActive() != c.fails || got.FailsClients {
				t.Errorf("%s: after %d s the fault is %+v", name, i+1, got)
				break
			}
		}
	}
}

func TestSlowClientsAreAnswered(t *testing.T) {
	s := newScene(Offered)
	for range 20 {
		for i := range s.waiting {
			if s.waiting[i].Age == maxAge {
				s.waiting[i].State = Completed
			}
		}
		if f := s.play(calls(1, 10, Waiting)); f.Fault().IsActive() || f.Unanswered > 0 {
			t.Fatalf("found %+v", f)
		}
	}
}

func (s *scene) failForLong() (isReported bool) {
	for range windowRounds {
		isReported = s.play(calls(1, 10, Waiting)).Fault().IsActive()
	}
	return isReported
}

func TestOnlyServicesCanFail(t *testing.T) {
	s, other := newScene(MaybeOffered), newScene(MaybeOffered)
	s.round.HasNamedServices = true
	if s.failForLong() {
		t.Error("a port fails that has never answered")
	}
	other.play(calls(1, 1, Completed))
	s.round.UsedElsewhere = other.play(calls(1, 1, Completed)).Used
	if !s.failForLong() || !other.failForLong() {
		t.Error("a port does not fail that has answered on some director")
	}
	s.offer = NotOffered
	if s.failForLong() {
		t.Error("a service fails that was removed")
	}
}

func TestFaultEndsWithAnswersOrWithTheShare(t *testing.T) {
	s := newScene(Offered)
	if !s.failForLong() || s.play(calls(1, 10, Completed)).Fault().IsActive() {
		t.Error("the fault does not end with a round of answers")
	}
	s.failForLong()
	s.round.IsStandingBy = true
	if s.play().Fault().IsActive() {
		t.Error("a standby keeps the fault")
	}
}

func TestServicesAreBounded(t *testing.T) {
	samples := calls(1, maxServices+5, Completed)
	for i := range samples {
		samples[i].Service = netip.AddrPortFrom(web.Addr(), uint16(i))
	}
	if f := newScene(MaybeOffered).play(samples); len(f.AnswerByService) != maxServices || f.Skipped != 5 || len(f.Used) > 0 {
		t.Errorf("%d services, %d skipped, %d in use", len(f.AnswerByService), f.Skipped, len(f.Used))
	}
}

func TestAnswersOutrankProbesUntilClientsFail(t *testing.T) {
	s := newScene(Offered)
	check := ProbeCheck{haveWorked: true}
	expect := func(what string, want bool, rounds int, traffic []Sample) {
		t.Helper()
		var f *Findings
		for range rounds {
			f = s.play(traffic)
			check.NoteProbes(s.now, true)
		}
		if got := check.IsOutrankedBy(f, s.now, f.AnswerByService[web].ToAnyClient); got != want {
			t.Errorf("after %s the probes are outranked: %v", what, got)
		}
	}
	expect("a fresh answer", true, 1, calls(1, 1, Completed))
	expect("no answer since the probes fail", false, 2, nil)
	expect("a later answer", true, 1, calls(1, 1, Completed))
	expect("a pause", true, 60, nil)
	expect("a flood", true, 60, calls(2, 100, Waiting))
	expect("a client's failure", false, 2, calls(1, 1, Waiting))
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
		if newScene(Offered).play([]Sample{s}).Fault().IsActive() {
			t.Errorf("the one sample %+v makes a fault", s)
		}
	})
}
