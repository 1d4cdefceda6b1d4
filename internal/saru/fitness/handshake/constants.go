package handshake

import "time"

// RoundInterval is the time between two rounds.
const RoundInterval = time.Second

// These decide for how long an answered client outranks failed probes, and so delays a failover.
const (
	// freshAnswerAge is the age that an answer reaches under steady traffic. Probes need about as long
	// to find an outage.
	freshAnswerAge = 2*RoundInterval + RoundInterval/5
	// rareClientPause is added to freshAnswerAge while clients are rare, so that the next one can come.
	rareClientPause = 5 * time.Second
)

// These decide when a service fails, and when its clients confirm failed probes.
const (
	// windowRounds is for how many rounds a handshake counts.
	windowRounds = 10
	// minFailures is more than the repeated SYNs of one connection yield.
	minFailures = 4
	// minFailuresInStreak is enough for clients that were answered before, and never since.
	minFailuresInStreak = 3
	// minFailuresInBurst is enough however close together they are, if nobody has been answered since.
	minFailuresInBurst = 8
	// minFailureSpan is the least distance of the first and the last failure, in rounds. A failover or a
	// server's restart is over sooner.
	minFailureSpan = 3
	// A firewall may keep strangers out on purpose, so they need a larger part of the handshakes
	// than clients that have been answered before.
	minPercentOfKnown, minPercentOfAll = 3, 25
	// One client's own trouble is no outage. So severalClients must fail, or minPercentOfAll of a few.
	severalClients = 3
	// If so many handshakes wait and none completes, even clients that come only once are credible.
	minWaitingForSilence = 20
	// minFailuresOfStrangers is how often clients that were never answered must fail before that counts.
	// Some always knock at a port that a firewall guards.
	minFailuresOfStrangers = 20
	// A service has recovered when failuresMissedForRecovery would have occurred at the former rate, and none has.
	failuresMissedForRecovery = 6
)

// These decide whose failures count.
const (
	// serviceMemory is for how long a port counts as a service after a client was answered there.
	serviceMemory = time.Hour
	// A port is public if it answers minNewcomers new addresses in about newcomerRounds.
	minNewcomers, newcomerRounds = 12, 60
)
