package handshake

import (
	"math/bits"
	"slices"
	"time"
)

// A tally counts handshakes, by the round in which they began.
type tally struct {
	completed int
	// advancing counts the open connections that got data. They are the same in each round, so a sum
	// has the largest count.
	advancing int
	// waiting counts the credible handshakes that have not completed. waitingKnown counts those of
	// them whose clients have been answered before, and waitingRepeated those with a repeated SYN.
	waiting, waitingKnown, waitingRepeated int
	// doubtful counts the other handshakes that have not completed.
	doubtful int
	// These have a bit for each client, by a hash.
	completedClients, advancingClients, waitingClients, waitingKnownClients uint64
}

func sumUp(rounds []tally) (sum tally) {
	for _, t := range rounds {
		sum.completed += t.completed
		sum.advancing = max(sum.advancing, t.advancing)
		sum.waiting += t.waiting
		sum.doubtful += t.doubtful
		sum.waitingKnown += t.waitingKnown
		sum.waitingRepeated += t.waitingRepeated
		sum.completedClients |= t.completedClients
		sum.advancingClients |= t.advancingClients
		sum.waitingKnownClients |= t.waitingKnownClients
		sum.waitingClients |= t.waitingClients
	}
	return sum
}

// countServed returns the number against which failures are weighed. Open connections do not count
// if their own clients cannot open new ones, as behind a stateful firewall with a mistake.
func (t tally) countServed() int {
	failing := bits.OnesCount64(t.advancingClients & t.waitingKnownClients)
	if 100*failing >= minPercentOfAll*bits.OnesCount64(t.advancingClients) {
		return t.completed
	}
	return max(t.completed, t.advancing)
}

// admitsSeveral reports whether new connections are accepted, and more clients than a monitor or two
// are served without any failure.
func (t tally) admitsSeveral() bool {
	return t.completed > 0 && t.countUnharmedClients() >= severalClients
}

func (t tally) countUnharmedClients() int {
	return bits.OnesCount64((t.completedClients | t.advancingClients) &^ t.waitingKnownClients)
}

func (t tally) failsKnownClients(percent int) bool {
	return t.waitingKnown > 0 && 100*t.waitingKnown >= percent*(t.waitingKnown+t.countServed())
}

// showsOutage reports whether enough clients wait, with at least count handshakes.
func (t tally) showsOutage(count int) bool {
	failing := bits.OnesCount64(t.waitingClients)
	all := bits.OnesCount64(t.waitingClients | t.completedClients)
	hasSeveralClients := failing >= severalClients || 100*failing >= minPercentOfAll*all
	if !hasSeveralClients {
		return false
	}
	failsKnown := t.waitingKnown >= count && t.failsKnownClients(minPercentOfKnown)
	failsMany := t.waiting >= count && 100*t.waiting >= minPercentOfAll*(t.waiting+t.countServed())
	return failsKnown || failsMany
}

// A streak sums up the rounds since a known client failed, until a failed client is answered or a whole
// window has no such failure. It finds the outages of clients that are too rare to fill a window.
type streak struct {
	sum tally
	// length counts the rounds, and span those before the latest failure.
	length, span int
}

// addRound takes a service's window, in which one more round has been decided.
func (s *streak) addRound(rounds []tally) {
	decided := rounds[maxAge]
	s.sum = sumUp([]tally{s.sum, decided})
	if decided.waitingKnown > 0 {
		s.span = s.length
	}
	s.length++
	isAnsweredAgain := sumUp(rounds[:maxAge+1]).completedClients&s.sum.waitingClients != 0
	if isAnsweredAgain || s.sum.waitingKnown == 0 || sumUp(rounds).waitingKnown == 0 {
		*s = streak{}
	}
}

func (s *streak) showsOutage() bool {
	return s.span >= minFailureSpan && s.sum.waitingKnown >= minFailuresInStreak && s.sum.showsOutage(minFailuresInStreak)
}

// A serviceRecord has the recent handshakes with one port of one address.
type serviceRecord struct {
	// rounds is indexed by age.
	rounds    [windowRounds]tally
	streak    streak
	clients   clientSet
	isFailing bool
	// answer is about handshakes, and progress about open connections.
	answer, progress Answer
	// admission is like answer, but outlasts the failures of some clients while others are answered.
	admission Answer
	// isSilent means that many handshakes have begun since the last round with a completed one.
	isSilent bool
	// completedAt is the last round with a completed handshake. isInUse means that there was an earlier
	// one too, which is not so for a port of passive FTP.
	completedAt time.Time
	isInUse     bool
	// knownAt is when the service was last known to exist.
	knownAt time.Time
	// isPresumed means that nothing but unanswered clients suggests that the service exists.
	isPresumed bool
}

// beginRound ages the tallies. Handshakes that still wait are about to be counted again.
func (r *serviceRecord) beginRound() {
	copy(r.rounds[1:], r.rounds[:])
	r.rounds[0] = tally{}
	for age, t := range r.rounds[:maxAge+1] {
		r.rounds[age] = tally{completed: t.completed, advancing: t.advancing, completedClients: t.completedClients, advancingClients: t.advancingClients}
	}
}

// endRound draws the conclusions. hasServed is as in Ledger.
func (r *serviceRecord) endRound(hasServed bool) {
	if r.hasRecovered() {
		clear(r.rounds[:])
	}
	unanswered := sumUp(r.listSilentRounds())
	r.isSilent = unanswered.waiting+unanswered.doubtful >= minWaitingForSilence
	r.streak.addRound(r.rounds[:])
	keepsFailing := r.failsInWindow() || r.failsInBurst() || r.streak.showsOutage()
	r.isFailing = keepsFailing && !r.hasOnlyNoise(hasServed)
	// A public port stays so while an outage keeps its newcomers away.
	if !r.isFailing || r.rounds[0].countServed() > 0 {
		r.clients.newcomers -= r.clients.newcomers / newcomerRounds
	}
	if r.areAnswersOutdated() {
		r.forgetAnswers()
	}
}

// listSilentRounds returns the rounds since the last one with a completed handshake.
func (r *serviceRecord) listSilentRounds() []tally {
	if i := slices.IndexFunc(r.rounds[:], func(t tally) bool { return t.completed > 0 }); i >= 0 {
		return r.rounds[:i]
	}
	return r.rounds[:]
}

// failsInWindow reports whether enough handshakes have failed, for longer than a failover takes.
func (r *serviceRecord) failsInWindow() bool {
	decided := r.rounds[maxAge:]
	latest, earliest := findWaiting(decided)
	return earliest-latest >= minFailureSpan && sumUp(decided[:earliest+1]).showsOutage(minFailures)
}

// failsInBurst reports whether many handshakes failed some rounds ago, and none has completed since.
func (r *serviceRecord) failsInBurst() bool {
	silence := r.listSilentRounds()
	burst := sumUp(silence[min(minFailureSpan, len(silence)):])
	return max(burst.waitingKnown, burst.waitingRepeated) >= minFailuresInBurst
}

// areAnswersOutdated reports whether failures cancel the earlier answers. A flood must not do that, so
// only clients count that are known or that repeat their SYN.
func (r *serviceRecord) areAnswersOutdated() bool {
	// The handshakes of the latest round may simply be under way.
	overdue := sumUp(r.rounds[1 : maxAge+1])
	isLoneLoss := overdue.waitingKnown == 1 && r.rounds[0].completed+r.rounds[1].completed > 0
	failsKnownClients := overdue.failsKnownClients(minPercentOfAll) && !isLoneLoss
	return failsKnownClients || r.failsEverybody()
}

// hasOnlyNoise reports whether the failures are such as a healthy service has. They prevail on a quiet
// night: those of a banned client, of half-open health checks, and of a few strangers.
//
// One or two failing clients among many recent clients therefore look like banned hosts, and do
// not make 'saru push' undo a change.
func (r *serviceRecord) hasOnlyNoise(hasServed bool) bool {
	window := sumUp(r.rounds[:])
	if window.waiting+window.doubtful >= minFailuresOfStrangers {
		return false
	}
	failing := bits.OnesCount64(window.waitingClients | r.streak.sum.waitingClients)
	areFewOfMany := 100*failing < minPercentOfAll*len(r.clients.servedAt)
	mayBeChecks := window.waitingKnown == 0 && window.waitingRepeated == 0
	seemHarmless := areFewOfMany || mayBeChecks
	if failing < severalClients && seemHarmless {
		return true
	}
	return !r.failsClients(hasServed)
}

// failsClients reports whether those who fail may be the service's clients, rather than strangers
// whom a firewall keeps out.
func (r *serviceRecord) failsClients(hasServed bool) bool {
	// The handshakes of the latest round may simply be under way.
	failsKnown := sumUp(r.rounds[1:]).waitingKnown >= minFailuresInStreak || r.streak.showsOutage()
	hasCeasedToServe := len(r.clients.servedAt) > 0 && r.isSilent && sumUp(r.rounds[:maxAge+1]).advancing == 0
	mayAnybodyBeClient := r.clients.isPublic() || !hasServed
	return failsKnown || hasCeasedToServe || mayAnybodyBeClient
}

func (r *serviceRecord) forgetAnswers() {
	r.answer = Answer{}
	r.progress = Answer{}
	if sumUp(r.rounds[:maxAge+1]).completed == 0 {
		r.admission = Answer{}
	}
}

// failsEverybody reports whether many clients repeat their SYNs, while none is served.
func (r *serviceRecord) failsEverybody() bool {
	window := sumUp(r.rounds[:])
	return window.waitingRepeated >= minFailuresOfStrangers && window.countServed() == 0
}

// isSuspect reports whether the service fails, or will if its handshakes go on like this.
func (r *serviceRecord) isSuspect() bool {
	return r.isFailing || sumUp(r.rounds[1:maxAge+1]).showsOutage(1)
}

// failsMostClients reports whether failures prevail, among the addresses and among the handshakes.
// Strangers count only if nobody is served.
func (r *serviceRecord) failsMostClients() bool {
	// The handshakes of the latest round may simply be under way.
	window := sumUp(r.rounds[1:])
	failing := bits.OnesCount64(window.waitingKnownClients)
	failsKnownClients := failing > window.countUnharmedClients() && window.waitingKnown >= window.countServed()
	return failsKnownClients || r.failsEverybody()
}

func (r *serviceRecord) hasRecovered() bool {
	latest, earliest := findWaiting(r.rounds[:])
	during := sumUp(r.rounds[latest : earliest+1])
	since := sumUp(r.rounds[:latest])
	// The answers to other clients do not show that those which failed would be answered now.
	areSameClients := since.completedClients&during.waitingClients != 0
	return areSameClients && since.completed*during.waiting >= failuresMissedForRecovery*(during.waiting+during.completed)
}

// findWaiting returns the first and the last index with waiting handshakes, or zeros.
func findWaiting(rounds []tally) (first, last int) {
	for i, t := range rounds {
		if t.waiting == 0 {
			continue
		}
		last = i
		if rounds[first].waiting == 0 {
			first = i
		}
	}
	return first, last
}
