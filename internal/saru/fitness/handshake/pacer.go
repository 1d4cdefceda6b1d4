package handshake

import (
	"math"
	"time"
)

const (
	// A machine is busy from busyPacketRate packets a second. The sampler then listens only for the
	// first glanceTime of each round, because even a filter that does nothing costs each packet some time.
	busyPacketRate = 2000
	glanceTime     = RoundInterval / 10
	// A glance is extended for distant clients, up to maxGlanceTime. The next one then comes so much
	// later that the cost stays the same.
	maxGlanceTime = 3 * glanceTime
	// watchTime is how long the sampler listens without a pause when it has a reason. By then a Ledger
	// has seen clients fail and try again.
	watchTime = (maxAge + 2) * RoundInterval
	// After maxWatchInterval it does so without a reason, for failures that glances have got used to.
	maxWatchInterval = 2 * time.Minute
	// If more than maxUsualWaiting of the handshakes outlast a glance, glances could miss an outage.
	maxUsualWaiting = 0.5
	// glanceDecay is the weight that earlier glances keep at each new one.
	glanceDecay = 0.9
)

// A pacer decides whether a glance is enough. A glance cannot tell a failed handshake from a slow
// one, so it only compares how many wait with how many usually do. The zero value is ready for use.
type pacer struct {
	watchUntil           time.Time
	pastWaiting, pastAll float64
}

func (p *pacer) watch(now time.Time) { p.watchUntil = now.Add(watchTime) }

// needsLongerGlance reports whether the handshakes of a glance should get more time to complete.
func (p *pacer) needsLongerGlance(now time.Time, length time.Duration, waiting, all int) bool {
	return length < maxGlanceTime && !now.Before(p.watchUntil) && p.isUnusual(waiting, all)
}

// mayPause takes the handshakes of a glance, and reports whether the round needs no more.
func (p *pacer) mayPause(now time.Time, waiting, all int) bool {
	if now.Before(p.watchUntil) {
		return false
	}
	isUnusual := p.isUnusual(waiting, all)
	p.pastWaiting = glanceDecay*p.pastWaiting + float64(waiting)
	p.pastAll = glanceDecay*p.pastAll + float64(all)
	if isUnusual || now.Sub(p.watchUntil) >= maxWatchInterval {
		p.watch(now)
		return false
	}
	return true
}

func (p *pacer) isUnusual(waiting, all int) bool {
	usual := min(p.pastWaiting/max(p.pastAll, 1), maxUsualWaiting)
	// The limit is three standard deviations above the mean of a binomial distribution.
	mean := usual * float64(all)
	limit := math.Round(mean + 3*math.Sqrt(mean*(1-usual)))
	doAllWait := waiting > 0 && waiting == all && usual == maxUsualWaiting
	return float64(waiting) > limit || doAllWait
}
