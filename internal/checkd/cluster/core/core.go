package core

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"saru/health"
)

const (
	heartbeatInterval = 200 * time.Millisecond
	peerTimeout       = 6 * heartbeatInterval

	// A starting director waits peerSearchTimeout for a peer that has verdicts. Once it has
	// found one, it waits up to recordFetchTimeout for all records.
	peerSearchTimeout  = 1500 * time.Millisecond
	recordFetchTimeout = 5 * time.Second
)

// Options describe this director.
type Options struct {
	Name string
	// Addr is this director's datagram address, as the peers see it.
	Addr netip.AddrPort
	// Incarnation identifies this run of the daemon. It is random, and not 0.
	Incarnation uint64

	// Send sends a datagram, and RunCheckNow runs a check at once. Neither function may call the
	// Core. Send must not keep the datagram.
	Send        func(to netip.AddrPort, datagram []byte)
	RunCheckNow func(*health.TargetCheck)
}

// A Core is one director's state in the protocol. Call Tick after any call that makes
// NeedsTick true, and when the wait that the last Tick returned is over. A Core is not safe
// for concurrent use.
type Core struct {
	Options
	random                                         *rand.Rand
	startedAt, lastHeartbeatAt, nextRecordExpiryAt time.Time
	isStartupDone, needsTick                       bool

	// candidatePeerAddrs are the addresses at which other directors may run, and peers are the
	// directors that answer there.
	candidatePeerAddrs []netip.AddrPort
	peers              []*peer
	// voters are the directors whose check results count in polls: those with this
	// configuration, except the ones that cannot reach the real servers. The list may include
	// self.
	voters []*peer
	self   *peer
	// parsedMessage is the last parsed datagram. Its memory is reused.
	parsedMessage Message
	// itemBuffer is reused to encode one item.
	itemBuffer []byte

	store              recordStore
	pullAttemptsByPage [storePageCount]pullAttempts
	// highestRecordSerial is the highest serial of any record so far.
	highestRecordSerial uint64

	endpoints endpointSets
	leaving   leavingServers

	configIdentity ConfigIdentity
	// usesOlderReleaseIDs is true while a peer runs version 0.2.0. The check IDs and digests in
	// datagrams then cover each check's source address and interface, as that version expects.
	// See ConfigIdentity.
	usesOlderReleaseIDs bool
	pendingReload       pendingReload
	// nextConfigRereadAt is the earliest time at which to ask the daemon again to read its
	// configuration file because a peer uses a different configuration.
	nextConfigRereadAt time.Time

	checks []*checkState
	// checksByID has all checks. checksBySharedID has only those with a source or an
	// interface.
	checksByID, checksBySharedID map[health.TargetCheckID]*checkState
	loadGaugesByKey              map[Key]*loadGauge
	// restoredAgentFlags are the agents' down and drain flags that the daemon saved before its
	// restart. The next Configure applies and clears them.
	restoredAgentFlags AgentFlags
	// isReachabilityStale is true if a verdict, a local failure or the group has changed, so
	// that updateServerReachability must run at the next heartbeat.
	isReachabilityStale bool
	// reachesNoServer is true if every server that is up fails a check on this director alone.
	reachesNoServer bool
	// missesSeveralChecks is true if at least two checks, or all servers, fail here alone.
	missesSeveralChecks bool
	// missesWithMajority is true if a check counts as failing here alone only because a majority
	// has yielded to a pass.
	missesWithMajority bool
	// mayReachSomeServer is true if mayReachServerOf held for some check at the last heartbeat.
	mayReachSomeServer bool
	// servicesWithMisses has the services with a check that fails here alone.
	servicesWithMisses []*serviceState
	blindSpells        blindSpellCounter
	// keepsClients has the missed servers to which templates or flows bring clients.
	keepsClients map[health.Member]bool
	// isInquiring is true while inquiries are open. hasNewFailure is true if a check that is up has
	// failed since the last heartbeat, which may call for one.
	isInquiring, hasNewFailure bool

	surveys       []*ConnCountSurvey
	countRequests []ConnCountRequest

	openPolls []*poll
	// lastRequestNumber is the last number that was given to a poll or a survey.
	lastRequestNumber uint32
	// gatewayCheck pings the router in cluster.gateway, to show that this director's network
	// works. It is nil if no gateway is configured.
	gatewayCheck *health.TargetCheck
	// isOwnAddr has the addresses of this machine.
	isOwnAddr map[netip.Addr]bool
	// lastNetworkAnswerAt is the start of the latest check that another machine answered. A
	// program's pass counts as an answer.
	lastNetworkAnswerAt time.Time
	// lastServerAnswerAt is the same without the answers of the gateway.
	lastServerAnswerAt time.Time
	// lastWarningAt is when the daemon was last asked to log that this director's checks do
	// not work.
	lastWarningAt time.Time
	// unreachableServersProblem describes a service whose clients go to servers that this director
	// misses, or is "". Such a director should give its clients to the others.
	unreachableServersProblem string

	state               health.State
	unconfirmedFailures health.LoneVerdicts
	services            []*serviceState
	servicesByQuorumKey map[Key]*serviceState
	// staleServices are the services whose entries in table must be computed again.
	staleServices []*serviceState
	// slowStartServicesByNote finds the services with a slow start by the hash of their ID,
	// which is the value of their servers' readmission notes.
	slowStartServicesByNote map[string][]*serviceState
	table                   health.Table

	changesSinceTick Changes
	events           []VerdictEvent
	counters         Counters
}

// Changes reports what has changed since the last Tick.
type Changes struct {
	// TableChanged is true if the table or the orders have changed.
	TableChanged bool
	// ScheduleChanged is true if the checks that this director must run, or their phases, have
	// changed. See Core.ScheduledChecks.
	ScheduleChanged bool
	// PeersChanged is true if the peers have changed, or if this director has lost or regained
	// its ability to reach the real servers.
	PeersChanged bool
	// ShouldLogProblem asks the daemon to log the text of Core.CheckingProblem. It is set once
	// a minute while the problem lasts.
	ShouldLogProblem bool
	// ShouldRereadConfig asks the daemon to read its file, because a peer wants to reload or
	// has another configuration.
	ShouldRereadConfig bool
	// HasCountRequests is true if peers wait for connection counts. Core.TakeCountRequests
	// returns their requests.
	HasCountRequests bool
}

// New returns a director without services and peers.
func New(o Options, now time.Time) *Core {
	c := &Core{
		Options: o, random: rand.New(rand.NewPCG(o.Incarnation, 0)), startedAt: now,
		self:     newPeer(o.Addr),
		store:    recordStore{records: map[Key]*record{}},
		state:    health.State{Drains: map[health.Selector]bool{}, Forced: map[health.Selector]health.Status{}},
		leaving:  leavingServers{onPeers: map[health.Member]peerLeavingServer{}},
		counters: Counters{DropsByReason: map[string]uint64{}},
	}
	c.self.Name, c.self.RunsAllChecks = o.Name, true
	c.Configure(&health.Config{}, IdentifyConfig(&health.Config{}), nil, now)
	return c
}

// NeedsTick reports whether work waits for Tick.
func (c *Core) NeedsTick() bool { return c.needsTick }

// Tick does the work that is due, sends datagrams and updates the table. It returns the
// longest time until the next call.
func (c *Core) Tick(now time.Time) (changes Changes, wait time.Duration) {
	if now.Sub(c.lastHeartbeatAt) >= heartbeatInterval {
		c.runPeriodicWork(now)
	}
	c.recomputeEntries(now)
	wait = c.lastHeartbeatAt.Add(heartbeatInterval).Sub(now)
	for _, p := range c.peers {
		c.sendRequestedBuckets(p, now)
		if len(p.requestedBuckets) > 0 {
			wait = min(wait, recordBatchInterval)
		}
		c.sendPendingDatagram(p, now)
	}
	changes = c.changesSinceTick
	c.changesSinceTick = Changes{}
	c.needsTick = false
	return changes, wait
}

// runPeriodicWork sends the heartbeat, and does everything else that is due once in each
// heartbeatInterval.
func (c *Core) runPeriodicWork(now time.Time) {
	switch {
	case c.lastHeartbeatAt.IsZero():
		// Reading the configuration may have taken long, so the startup timeouts count from
		// the first tick.
		c.startedAt = now
	case now.Sub(c.lastHeartbeatAt) > peerTimeout && len(c.peers) > 0:
		// This process stalled, and the peers went on without it.
		for _, p := range c.checks {
			c.markVerdictStale(p)
		}
	}
	c.lastHeartbeatAt = now
	c.expirePeers(now)
	c.markUnansweredVerdictsStale()
	c.expireRecords(now)
	c.expireReload(now)
	c.finishStartupIfDue(now)
	c.requestRereadIfPeerDiffers(now)
	c.mayReachSomeServer = slices.ContainsFunc(c.checks, c.mayReachServerOf)
	if c.isReachabilityStale {
		c.updateServerReachability()
	}
	c.sendHellos(now)
	c.refreshLeavingServers(now)
	c.sendHeartbeats(now)
	c.pullDifferingPages(now)
	c.advancePolls(now)
	c.advanceInquiries(now)
	for _, s := range c.surveys {
		c.requestConnCounts(s, now)
	}
	for _, s := range c.services {
		if s.isTimeDependent {
			c.invalidateEntry(s)
		}
	}
}

// IsStartupDone reports whether this director has its peers' records, or has given up on them.
// Before that it decides nothing, and its table must not be used.
func (c *Core) IsStartupDone() bool { return c.isStartupDone }

// finishStartupIfDue ends the startup when the peers' records have arrived, or the wait for
// them has timed out.
func (c *Core) finishStartupIfDue(now time.Time) {
	if c.isStartupDone {
		return
	}
	timeout := peerSearchTimeout
	for _, p := range c.peers {
		if p.Settled {
			timeout = recordFetchTimeout
		}
	}
	fetched := len(c.peers) >= len(c.candidatePeerAddrs) || timeout == recordFetchTimeout && !c.isAlone()
	for _, p := range c.peers {
		for page := range storePageCount {
			fetched = fetched && (p.syncedPages[page] || page < configScopedPageCount && !c.hasSameConfig(p))
		}
	}
	c.isStartupDone = fetched || now.Sub(c.startedAt) >= timeout
	if c.isStartupDone {
		c.changesSinceTick.TableChanged = true
		c.invalidateHysteresisEntries()
		for _, p := range c.checks {
			c.openPollIfNeeded(p, now)
		}
	}
}
