package membership

// A mutant is a deliberate bug in the protocol, which the simulation must catch. Each is
// behind a call of Core.hasBug, and is compiled only with the build tag "mutants".
type mutant uint64

const (
	// bugStaleGrantOpensBucket means that old grants open buckets that were given up since.
	bugStaleGrantOpensBucket mutant = 1 << iota
	// bugVotesAfterRestart means that a restarted voter grants at once.
	bugVotesAfterRestart
	// bugShortPromises means that promises and silence end long before the lease.
	bugShortPromises
	// bugPromiseCountsFromEcho means that a voter's promise runs from the sending of its own
	// heartbeat that the claim echoes, and not from the claim's arrival. So it ends too early.
	bugPromiseCountsFromEcho
	// bugCountsOwnStallAsPeerSilence means that peers' silence is counted while the daemon
	// itself is stalled.
	bugCountsOwnStallAsPeerSilence
	// bugIgnoresRefusals means that a refusal counts like no answer.
	bugIgnoresRefusals
	// bugReleaseBeforeReadBack means that buckets count as released as soon as their closing
	// is requested, before the kernel has confirmed it.
	bugReleaseBeforeReadBack
	// bugIgnoresUnreadyClaims means that the claims of a director that is not ready are
	// ignored.
	bugIgnoresUnreadyClaims
	// bugReusesEpoch means that a master gives a new content to an epoch that it has issued.
	bugReusesEpoch
	// bugSkipsBarrier means that a taker does not wait for the connections.
	bugSkipsBarrier
	// bugReleaseWithoutTaker means that a giver releases buckets before the taker is ready.
	bugReleaseWithoutTaker
	// bugSkipsLinger means that a director drops a bucket's established flows as soon as it
	// hands the bucket over.
	bugSkipsLinger
	// bugBothWinConflict means that after a split both sides keep their buckets.
	bugBothWinConflict
	// bugSkipsSettleDelay means that a director opens a bucket that another has just released,
	// without waiting for Config.Settle.
	bugSkipsSettleDelay
	// bugClosesAfterShortStall means that a short stall closes the share.
	bugClosesAfterShortStall
	// bugSkipsProbation means that a director that is too slow takes part again at once.
	bugSkipsProbation
	// bugLateTickResetsSilence means that a late tick begins all counts of silence again.
	bugLateTickResetsSilence
	// bugTrustsReplays means that replayed heartbeats from before a restart count.
	bugTrustsReplays
	// bugIgnoresNodesHeardByLeaver means that the nodes that a departed director listed need not
	// answer.
	bugIgnoresNodesHeardByLeaver
	// bugTrustsOldEchoes means that a peer's old confirmation of a heartbeat counts for a
	// whole lease as proof that this node can send.
	bugTrustsOldEchoes
	// bugPingProvesDeafness means that a peer counts as deaf although it reaches ping nodes.
	bugPingProvesDeafness
	// bugImpairedTooSoon means that a node that notices first that a ping node fails gives its
	// share away.
	bugImpairedTooSoon
	// bugStaysAssignedWithoutQuorum means that a director without a quorum keeps its seat.
	bugStaysAssignedWithoutQuorum
	// bugKeepsClaimsWithSplitVotes means that two directors with split votes never withdraw their
	// claims.
	bugKeepsClaimsWithSplitVotes
	// bugIgnoresNetworkCuts means that buckets move to directors that cannot gain them.
	bugIgnoresNetworkCuts
	// bugForgetsLongLeases means that a voter knows only the leases of its own peers.
	bugForgetsLongLeases
	// bugSettlesOnlyAfterHeardRelease means that a director waits for Config.Settle only if it
	// heard the previous holder release the bucket.
	bugSettlesOnlyAfterHeardRelease
	// bugRetriesForever means that refused claims are repeated at once for ever.
	bugRetriesForever
	// bugSkipsVacancyProbes means that a director that has no contact with the master stays in
	// the assignment with nothing open, as long as a majority hears it.
	bugSkipsVacancyProbes
	// bugLastCloneWins means that a peer with a clone is whichever machine last proved to be
	// alive.
	bugLastCloneWins
	// bugGetsBucketsWithoutQuorum means that a director without a quorum gets buckets if all others
	// are as unfit.
	bugGetsBucketsWithoutQuorum
	// bugRefillsDrainedDirector means that the last director to drain shares its buckets with those
	// that drained before.
	bugRefillsDrainedDirector
	// bugLingeringIsReady means that a director announces that it has all connections of
	// buckets that it has handed over, although it lacks the newer ones.
	bugLingeringIsReady
	// bugWaitsForDeafVoter means that claims wait for the grant of a director that hears
	// nobody, because other nodes list it as heard.
	bugWaitsForDeafVoter
	// bugFreezeKeepsBucketsOnDrained means that under freeze a drained director keeps the
	// buckets that it took as the last resort.
	bugFreezeKeepsBucketsOnDrained
	// bugUsesOldLongLease means that a cut is announced only after the longest lease that
	// there ever was.
	bugUsesOldLongLease
	// bugTakesStalledDirectorForDeaf means that newcomers mistake a lone director that stalls for a
	// deaf one.
	bugTakesStalledDirectorForDeaf
	// bugOwnsWithoutLease means that an owner answers ARP after its lease has ended, until it
	// has closed its buckets.
	bugOwnsWithoutLease
	// bugAnnouncesShortLeaseTooEarly means that a heartbeat announces a lease that ends before
	// the last one.
	bugAnnouncesShortLeaseTooEarly
	// bugReplacesSilentPeersTooSoon means that several silent directors are replaced after the
	// short lease.
	bugReplacesSilentPeersTooSoon
	// bugRenewsShortLeaseWithoutAck means that a director that nobody answers renews a short lease.
	bugRenewsShortLeaseWithoutAck
	// bugResumesWithOneAck means that one ack renews a short lease that has run out, although
	// that needs the acks of all directors.
	bugResumesWithOneAck
	// bugIgnoresPingGap means that a ping reply counts although the link was down meanwhile.
	bugIgnoresPingGap
	// bugSwitchesDivisionWithoutGrant means that a director gives its old division up without a
	// grant.
	bugSwitchesDivisionWithoutGrant
	// bugAnnouncesBothDivisionsEarly means that a heartbeat announces two divisions before the
	// kernel has them.
	bugAnnouncesBothDivisionsEarly
	// bugIgnoresDivisions means that a voter grants buckets whatever the claimant's divisions.
	bugIgnoresDivisions
	// bugUsesStaleDivisionConsent means that a grant counts although the director has requested
	// another division since.
	bugUsesStaleDivisionConsent
	// bugSwitchesDivisionWithoutDelay means that a director switches its division as soon as
	// that is granted.
	bugSwitchesDivisionWithoutDelay
	// bugForgetsDivisionConsent means that a voter does not record the switch that it granted.
	bugForgetsDivisionConsent
	// bugChangesDivisionWithoutSync means that a director changes its division without the others'
	// connections.
	bugChangesDivisionWithoutSync
	// bugIgnoresOwnLink means that a director takes a silent peer for dead although no host answers.
	bugIgnoresOwnLink
	// bugIgnoresTakeoverNotice means that a holder does without the ack of a peer that is taking over.
	bugIgnoresTakeoverNotice
	// bugKeepsUnbackedLease means that a holder uses up a lease that it renewed without a peer's
	// ack, although that peer has since given notice.
	bugKeepsUnbackedLease
	// bugBothTakeOtherForGivenWay means that two directors which give way in turns each do without
	// the other's grant.
	bugBothTakeOtherForGivenWay
	// bugKeepsOnePath means that a steady node stays on its one path although acks are missing.
	bugKeepsOnePath
	// bugAwaitsTickAfterLostAck means that a steady node returns to all paths only at its next tick.
	bugAwaitsTickAfterLostAck
)
