package advertise

import (
	"math/rand/v2"
	"testing"
	"time"

	"saru/internal/saru/mode/meter"
)

func TestStateFollowsFromLocalFacts(t *testing.T) {
	for name, tc := range map[string]struct {
		change                func(*Facts)
		state                 State
		preferred, lastResort Action
	}{
		"all is well":             {func(*Facts) {}, Ready, Add, Add},
		"no syncd is used":        {func(f *Facts) { f.Syncd = SyncdUnused }, Ready, Add, Add},
		"no service":              {func(f *Facts) { f.Services = ServicesMissing }, Waiting, Remove, Remove},
		"no real server":          {func(f *Facts) { f.Services = ServicesWithoutServer }, Joining, Remove, Add},
		"syncd is not synced":     {func(f *Facts) { f.Syncd = SyncdUnsynced }, Joining, Leave, Add},
		"a syncd may still come":  {func(f *Facts) { f.Syncd = SyncdAwaited }, Joining, Remove, Add},
		"a restart without one":   {func(f *Facts) { f.Syncd, f.HasPreferredRoute = SyncdAwaited, true }, Ready, Add, Add},
		"a restart reads IPVS":    {func(f *Facts) { f.Services, f.HasPreferredRoute = ServicesUnread, true }, Ready, Leave, Leave},
		"a restart asks syncd":    {func(f *Facts) { f.Syncd, f.HasPreferredRoute = SyncdUnasked, true }, Ready, Leave, Add},
		"syncd has just died":     {func(f *Facts) { f.Syncd, f.WasReady, f.HasPreferredRoute = SyncdSilent, true, true }, Ready, Leave, Add},
		"syncd stays dead":        {func(f *Facts) { f.Syncd, f.WasReady = SyncdSilent, true }, Degraded, Leave, Add},
		"syncd is back in time":   {func(f *Facts) { f.HasSyncdFailedLately, f.HasPreferredRoute = true, true }, Ready, Add, Add},
		"syncd is back too late":  {func(f *Facts) { f.HasSyncdFailedLately = true }, Degraded, Remove, Add},
		"a tracker is pending":    {func(f *Facts) { f.PendingTracker = "x" }, Joining, Leave, Leave},
		"a reload adds one":       {func(f *Facts) { f.PendingTracker, f.WasReady = "x", true }, Ready, Add, Add},
		"the probe is pending":    {func(f *Facts) { f.IsProbePending = true }, Joining, Leave, Add},
		"the first probes fail":   {func(f *Facts) { f.FirstProbeFailure = "x" }, Joining, Remove, Add},
		"a start while cut off":   {func(f *Facts) { f.StartObstacle = "x" }, Joining, Remove, Add},
		"a restart while cut off": {func(f *Facts) { f.StartObstacle, f.HasPreferredRoute = "x", true }, Ready, Add, Add},
		"syncd is cut off":        {func(f *Facts) { f.IsSyncdCutOff, f.WasReady = true, true }, Degraded, Remove, Add},
		"the services came late":  {func(f *Facts) { f.MayLackConnections = true }, Joining, Remove, Add},
		"a fault":                 {func(f *Facts) { f.IsDegraded = true }, Degraded, Remove, Add},
		"a tracker withdraws":     {func(f *Facts) { f.IsWithdrawn = true }, Degraded, Remove, Remove},
		"drained":                 {func(f *Facts) { f.IsDrained = true }, Drained, Remove, Add},
		"drained at an anycast":   {func(f *Facts) { f.IsDrained, f.LastResort = true, false }, Drained, Remove, Remove},
	} {
		f := Facts{LastResort: true, Services: ServicesUsable, Syncd: SyncdSynced}
		tc.change(&f)
		if d := Decide(f); d.State != tc.state || d.Preferred != tc.preferred || d.LastResort != tc.lastResort {
			t.Errorf("%s: %+v, want %s, %v and %v", name, d, tc.state, tc.preferred, tc.lastResort)
		}
	}
}

func TestOnlyFitDirectorRenewsItsRoute(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	seldom := func() bool { return random.IntN(4) == 0 }
	for range 20_000 {
		f := Facts{
			IsDrained: seldom(), IsStopping: seldom(), LastResort: !seldom(), HasPreferredRoute: seldom(), WasReady: seldom(), IsDegraded: seldom(), IsWithdrawn: seldom(),
			Services: ServicesState(random.IntN(4)), Syncd: SyncdState(random.IntN(6)), HasSyncdFailedLately: seldom(), IsProbePending: seldom(),
		}
		d := Decide(f)
		isUnfit := f.IsDrained || f.IsStopping || f.IsDegraded || f.IsWithdrawn || f.Services != ServicesUsable ||
			f.Syncd == SyncdUnasked || f.Syncd == SyncdSilent || f.Syncd == SyncdUnsynced
		staysPreferred := d.Preferred == Add || d.Preferred == Leave && f.HasPreferredRoute
		switch {
		case isUnfit && d.Preferred == Add:
			t.Fatalf("%+v renews: %+v", f, d)
		case staysPreferred != (d.State == Ready):
			t.Fatalf("%+v: the state does not tell the route: %+v", f, d)
		case (d.Preferred == Add || d.LastResort == Add) && d.Local != Add:
			t.Fatalf("%+v announces addresses that are not local: %+v", f, d)
		case !f.LastResort && d.LastResort != Remove:
			t.Fatalf("%+v has a last resort: %+v", f, d)
		}
	}
}

var testStart = time.Unix(1_000_000, 0)

func at(seconds float64) time.Time {
	return testStart.Add(time.Duration(seconds * float64(time.Second)))
}

func TestSilenceCountsOnlyAgainstManyClients(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*Observation)
		want   Finding
	}{
		"many clients elsewhere":       {func(*Observation) {}, ReadyWithoutPackets},
		"few clients":                  {func(o *Observation) { o.ClientsOfOthers = 20 }, NoFinding},
		"few for many directors":       {func(o *Observation) { o.OtherReadyDirectors = 7 }, NoFinding},
		"a floating address":           {func(o *Observation) { o.Elects = true }, NoFinding},
		"only just ready":              {func(o *Observation) { o.StateBeganAt = at(90) }, NoFinding},
		"a packet came":                {func(o *Observation) { o.LastPacketAt = at(90) }, NoFinding},
		"drained and quiet":            {func(o *Observation) { o.State = Drained }, NoFinding},
		"drained with packets":         {func(o *Observation) { o.State, o.LastPacketAt = Drained, at(99) }, DrainedWithPackets},
		"the routers are on their way": {func(o *Observation) { o.State, o.LastPacketAt, o.StateBeganAt = Drained, at(99), at(95) }, NoFinding},
	} {
		o := Observation{Now: at(100), State: Ready, StateBeganAt: at(0), OtherReadyDirectors: 1, ClientsOfOthers: 50}
		tc.change(&o)
		if got := new(TrafficWatch).Judge(o); got != tc.want {
			t.Errorf("%s: %v, want %v", name, got, tc.want)
		}
	}
}

func TestTrafficHasRateAndClients(t *testing.T) {
	var traffic Traffic
	traffic.Add(at(0), &meter.Counts{})
	traffic.Add(at(2), &meter.Counts{3: 100, 9: 300})
	if traffic.PacketsPerSecond != 200 || traffic.CountClients(at(2)) != 2 {
		t.Errorf("%v packets a second from %d clients, want 200 from 2", traffic.PacketsPerSecond, traffic.CountClients(at(2)))
	}
	traffic.Add(at(20), &meter.Counts{3: 100, 9: 300})
	if traffic.PacketsPerSecond != 0 || traffic.CountClients(at(20)) != 0 || !traffic.LastPacketAt.Equal(at(2)) {
		t.Errorf("after a silence: %+v", traffic)
	}
}

func TestTwoRenewalsMayBeLate(t *testing.T) {
	for _, addresses := range []int{1, 300, 1024} {
		for _, hold := range []time.Duration{3 * time.Second, 10 * time.Second, time.Hour} {
			if got := RenewalInterval(addresses, hold); 3*got >= hold || addresses == 1 && got > time.Second {
				t.Errorf("%d addresses with a hold of %v are renewed each %v", addresses, hold, got)
			}
		}
	}
}
