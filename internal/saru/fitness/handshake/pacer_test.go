package handshake

import (
	"math/rand/v2"
	"testing"
	"time"
)

func TestGlancesSufficeUntilMoreHandshakesWait(t *testing.T) {
	const rounds = 3000
	for _, c := range []struct{ all, usualPercent, waitingInOutage int }{{1, 0, 1}, {100, 0, 3}, {100, 1, 10}, {100, 30, 60}} {
		var p pacer
		random := rand.New(rand.NewPCG(1, 2))
		now := time.Unix(1e9, 0)
		watched := 0
		for range rounds {
			now = now.Add(RoundInterval)
			waiting := 0
			for range c.all {
				if random.IntN(100) < c.usualPercent {
					waiting++
				}
			}
			if !p.mayPause(now, waiting, c.all) {
				watched++
			}
		}
		if watched > rounds/10 {
			t.Errorf("%+v: %d of %d rounds had no pause", c, watched, rounds)
		}
		if p.mayPause(p.watchUntil, c.waitingInOutage, c.all) {
			t.Errorf("%+v: the outage is missed", c)
		}
	}
}

func TestGlanceIsExtendedForDistantClientsButNotForEver(t *testing.T) {
	now := time.Unix(1e9, 0)
	p := pacer{watchUntil: now}
	if !p.needsLongerGlance(now, glanceTime, 50, 50) {
		t.Error("handshakes that all wait get no more time")
	}
	if p.needsLongerGlance(now, 2*glanceTime, 0, 50) || !p.mayPause(now, 0, 50) {
		t.Error("there is no pause after they have completed")
	}
	if p.needsLongerGlance(now, maxGlanceTime, 50, 50) || p.mayPause(now, 50, 50) {
		t.Error("an outage is not watched")
	}
}
