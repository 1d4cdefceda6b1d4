package proberules

import "time"

// This file has the times and counts that lead from a failed probe to a failover, in the order in which
// they act. Those of the way back stand with their state machines, in breaker.go and breaker_single.go.

// A probe fails.
const (
	// MinReplyTimeout is a probe's shortest timeout: see ReplyTimeout.
	MinReplyTimeout = 400 * time.Millisecond
	// MaxReplyTimeout is the longest, which leaves a trial enough time for a result.
	MaxReplyTimeout = trialTimeout / (2 * timeoutsForSilentView)
	// PoorLinkReplyTimeout is the least timeout across a poor link. It must stay short, because a verdict
	// takes several timeouts.
	PoorLinkReplyTimeout = 800 * time.Millisecond
)

// The prober's View of the director gets worse.
const (
	// After failuresForDoubtfulView failed probes in a row the director may still serve, but
	// it is no evidence that clients are served.
	failuresForDoubtfulView = 2
	// timeoutsForSilentView is the number of probes in a row without a reply.
	timeoutsForSilentView = 5
	// minTimeoutsOfKind shows that SYNs, or ACK probes, get no reply. One timeout may be a lost packet.
	minTimeoutsOfKind = 2
	// resetsForRefusingView is the least number of SYNs in a row that the director must reset.
	resetsForRefusingView = 3
	// failuresForNoRealServerView is the number of failed SYNs in a row. It is high, because many
	// real servers may have just died.
	failuresForNoRealServerView = 30
	// failuresBesideDeadServers replaces it while some real servers are known to be dead. Even if
	// nine of ten are, only one in seven million runs of failures is that long.
	failuresBesideDeadServers = 150
	// minFailureDuration is how long the failures must have lasted before the View becomes final.
	minFailureDuration = 2 * time.Second
	// minRefusalDuration replaces it for ViewNoRealServer if real servers have refused most of the SYNs. The director
	// does reach them, and a health check is about to take them out. Until then one such server can
	// get all new connections, because under NAT it has the fewest.
	minRefusalDuration = 6 * time.Second
)

// The probed director reads the reports, and gives way.
const (
	// AssessInterval is how often the cluster's state is read and the reports are assessed.
	AssessInterval = 500 * time.Millisecond
	// UrgentAssessInterval replaces AssessInterval while this director may be about to
	// lose its share.
	UrgentAssessInterval = 100 * time.Millisecond
	// minFaultDuration is how long a fault must last before it counts. It lets all reports arrive,
	// since the other directors may be failing too.
	minFaultDuration = 500 * time.Millisecond
	// minServiceFaultDuration replaces it if only some services fail. Each takes its turn, so the other
	// directors' results for them come later.
	minServiceFaultDuration = 3 * time.Second
	// Views from before a change, such as a new owner, are replaced after two rounds of probes and StaleViewTime.
	StaleViewTime = 2 * time.Second
	// HealthCheckTime is how long an owner waits if its own kernel answers, and no real server does. By then
	// the standby's health checks have found a failure of the servers.
	HealthCheckTime = 30 * time.Second
)

// A director finds its own failure: by its listener on a LAN, and by probing itself in mode routed.
const (
	// ServerRestartTime is for how long a server may be gone without any effect.
	ServerRestartTime = 2 * time.Second
	// ServerStartTime is how long a server may take to start or to stop after the operator's program has ended.
	ServerStartTime = 5 * time.Second
	// lateServerTime is how long a starting director waits for its server, if it may also serve by DNAT.
	lateServerTime = 30 * time.Second
	// maxSelfFailures is how many rounds in a row must fail to find this director at fault.
	maxSelfFailures = 3
	// maxPinnedSelfFailures replaces it if all probes go to one real server, which may be dead. It
	// gives checkd the time to remove that server.
	maxPinnedSelfFailures = 10
)
