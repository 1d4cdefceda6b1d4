package chaos

import (
	"testing"
	"time"
)

// observeFor returns a step of the given length in which the clients are served and all
// directors report one level of health.
func observeFor(length time.Duration, level int) observations {
	const began = time.Minute
	o := observations{
		began: began, acted: began, now: began + length, stepBegan: []time.Duration{began},
		directorOf: [numDirectors]int{0, 1, 2}, serverOf: [numDirectors]int{0, 1, 2}, runningResources: 1,
		bucketOf: func(f flow) int { return 7 }, describeMisplacedAddresses: func(sample) string { return "" },
	}
	for at := began; at <= o.now; at += pollInterval {
		s := sample{at: at, health: [numDirectors]int{level, level, level}}
		for bucket := range numBuckets {
			s.buckets[bucket%numDirectors][bucket/8] |= 1 << (bucket % 8)
		}
		o.samples = append(o.samples, s)
	}
	return o
}

// failing adds new flows that fail at the given seconds of the step.
func failing(o observations, seconds ...time.Duration) observations {
	for _, s := range seconds {
		o.lastFailure = o.began + s*time.Second
		o.failures = append(o.failures, flow{server: -1, opened: o.lastFailure, failure: "no answer"})
	}
	return o
}

func losing(o observations, f flow) observations {
	f.ended = o.began + time.Second
	o.lost = append(o.lost, f)
	return o
}

func withTrialOfBucket(o observations, bucket int) observations {
	o.samples[9].buckets[0] = bucketSet{1 << bucket}
	return o
}

// routedOver replaces the buckets by a route over these directors.
func routedOver(o observations, isNextHop ...bool) observations {
	for i, s := range o.samples {
		o.samples[i] = sample{at: s.at, health: s.health, isRouted: true, isNextHop: [numDirectors]bool(isNextHop)}
	}
	return o
}

func TestJudgeNamesTheFailedCheck(t *testing.T) {
	const long = 20 * time.Second
	faulty := expectation{canServe: true, outageLimit: outageLimit, mustWarn: true}
	onTrial, serverDied, powerWasCut := faulty, faulty, faulty
	onTrial.mayBeOnTrial[0] = true
	serverDied.mayLose.onServer[1] = true
	powerWasCut.mayLose.newestAtSteps = []int{0}
	repaired := expectation{canServe: true, outageLimit: outageLimit, recoveryLimit: recoveryLimit}
	isQuiet := repaired
	isQuiet.isQuiet = true
	unfit, seamless := faulty, faulty
	unfit.mustGiveWay[0], seamless.isSeamless = true, true
	saruIsDead := unfit
	saruIsDead.giveWayDelay = routeHold
	misplaced := observeFor(recoveryLimit+time.Second, 0)
	misplaced.describeMisplacedAddresses = func(sample) string { return "d2 has the owner's route" }
	silent := observeFor(long, 1)
	silent.silent = []flow{{waitingSince: silent.began}}

	const ends, waits = "ends", "waits"
	for name, c := range map[string]struct {
		e    expectation
		o    observations
		want string
	}{
		"a short outage":                {faulty, failing(observeFor(long, 1), 0, 3, 6), ends},
		"an outage that goes on":        {faulty, failing(observeFor(4*time.Second, 1), 0, 3), waits},
		"a long outage":                 {faulty, failing(observeFor(long, 1), 0, 3, 7), checkServed},
		"an outage while nobody serves": {expectation{mustWarn: true}, failing(observeFor(long, 2), 0, 7, 14, 19), ends},
		"a failure in a trial's bucket": {onTrial, withTrialOfBucket(failing(observeFor(long, 1), 0, 9), 7), ends},
		"a failure beside a trial":      {onTrial, withTrialOfBucket(failing(observeFor(long, 1), 0, 9), 6), checkServed},
		"a dead server's connection":    {serverDied, losing(observeFor(long, 1), flow{server: 1}), ends},
		"another server's connection":   {serverDied, losing(observeFor(long, 1), flow{server: 0}), checkConnections},
		"the newest connection":         {powerWasCut, losing(observeFor(long, 1), flow{opened: time.Minute - mirrorLag/2}), ends},
		"an older connection":           {powerWasCut, losing(observeFor(long, 1), flow{opened: time.Minute - time.Second}), checkConnections},
		"a silent connection":           {faulty, silent, checkConnections},
		"health 0 just after a fault":   {faulty, observeFor(healthLimit, 0), waits},
		"health 0 long after a fault":   {faulty, observeFor(long, 0), checkHealth},
		"health 2 while all are served": {faulty, observeFor(long, 2), checkHealth},
		"a recovery":                    {repaired, observeFor(long, 0), ends},
		"a recovery under way":          {repaired, observeFor(long, 1), waits},
		"no recovery":                   {repaired, observeFor(recoveryLimit+time.Second, 1), checkRecovery},
		"a route on a standby":          {repaired, misplaced, checkRecovery},
		"a tracker has just failed":     {unfit, observeFor(time.Second, 1), waits},
		"a tracker moves nothing":       {unfit, observeFor(long, 1), checkUnfit},
		"a route over all":              {repaired, routedOver(observeFor(long, 0), true, true, true), ends},
		"a route that stays away":       {repaired, routedOver(observeFor(recoveryLimit+time.Second, 0), true, false, true), checkRecovery},
		"a withdrawn route":             {unfit, routedOver(observeFor(long, 1), false, true, true), ends},
		"a route that is held":          {saruIsDead, routedOver(observeFor(long, 1), true, true, true), waits},
		"a route that is held too long": {saruIsDead, routedOver(observeFor(long+time.Second, 1), true, true, true), checkUnfit},
		"a failure at a reload":         {seamless, failing(observeFor(long, 1), 1), checkServed},
		"a warning without a fault":     {isQuiet, observeFor(time.Second, 1), checkQuiet},
		"a failure without a fault":     {isQuiet, failing(observeFor(long, 0), 1), checkQuiet},
	} {
		got := ends
		if pending, v := judgeStep(c.e, c.o); v != nil {
			got = v.check
		} else if pending != "" {
			got = waits
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
