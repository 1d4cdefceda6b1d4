package membership

// A mutant is a deliberate bug in the protocol, which the simulation must catch. Each is
// behind a call of Core.hasBug, and is compiled only with the build tag "mutants".
type mutant uint64

const (
	// bugOldGrantOpens means that old grants open buckets that were given up since.
	bugOldGrantOpens mutant = 1 << iota
	// bugVotesAfterRestart means that a restarted voter grants at once.
	bugVotesAfterRestart
	// bugShortPromises means that promises and silence end long before the lease.
	bugShortPromises
	// bugPromiseFromEcho means that a promise counts from the voter's echoed heartbeat.
	bugPromiseFromEcho
	// bugCountsOwnStall means that peers' silence is counted while the daemon itself is
	// stalled.
	bugCountsOwnStall
	// bugIgnoresRefusals means that a refusal counts like no answer.
	bugIgnoresRefusals
	// bugReleaseBeforeReadBack means that buckets count as released when the close is
	// requested, and not when it is read back.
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
	// bugSkipsLinger means that a giver drops established flows with the new ones.
	bugSkipsLinger
	// bugBothWinConflict means that after a split both sides keep their buckets.
	bugBothWinConflict
	// bugSkipsSettle means that a taker opens at once.
	bugSkipsSettle
	// bugClosesEarly means that a short stall closes the share.
	bugClosesEarly
	// bugSkipsProbation means that a director that is too slow takes part again at once.
	bugSkipsProbation
	// bugLateTickResetsSilence means that a late tick begins all counts of silence again.
	bugLateTickResetsSilence
	// bugTrustsReplays means that replayed heartbeats from before a restart count.
	bugTrustsReplays
	// bugForgetsListOfLeaver means that the nodes that a departed director listed need not
	// answer.
	bugForgetsListOfLeaver
	// bugTrustsOldEchoes means that an old echo proves for a whole lease that this node can
	// send.
	bugTrustsOldEchoes
	// bugPingProvesDeafness means that a peer counts as deaf although it reaches ping nodes.
	bugPingProvesDeafness
	// bugImpairedTooSoon means that a node that notices first that a ping node fails gives its
	// share away.
	bugImpairedTooSoon
	// bugSeatWithoutQuorum means that a director without a quorum keeps its seat.
	bugSeatWithoutQuorum
	// bugKeepsSplitClaims means that two directors with split votes never withdraw their
	// claims.
	bugKeepsSplitClaims
	// bugIgnoresCuts means that buckets move to directors that cannot gain them.
	bugIgnoresCuts
	// bugForgetsLongLeases means that a voter knows only the leases of its own peers.
	bugForgetsLongLeases
	// bugSettlesOnlyHeard means that a taker opens at once after an unheard director's
	// release.
	bugSettlesOnlyHeard
	// bugRetriesForever means that refused claims are repeated at once for ever.
	bugRetriesForever
	// bugSkipsTestClaims means that a director that a majority hears keeps its seat with
	// nothing open.
	bugSkipsTestClaims
	// bugLastCloneWins means that a peer with a clone is whichever machine last proved to be
	// alive.
	bugLastCloneWins
	// bugRanksWithoutQuorum means that a director without a quorum gets buckets if all others
	// are as unfit.
	bugRanksWithoutQuorum
	// bugRefillsDrained means that the last director to drain shares its buckets with those
	// that drained before.
	bugRefillsDrained
	// bugLingeringIsReady means that a director announces that it is ready for buckets on
	// which it only lingers.
	bugLingeringIsReady
	// bugWaitsForDeafVoter means that a director that hears nobody must grant, since others
	// list it.
	bugWaitsForDeafVoter
	// bugFreezesLastResort means that under freeze a drained director keeps the buckets that
	// it took as the last resort.
	bugFreezesLastResort
	// bugUsesOldLongLease means that a cut is announced only after the longest lease that
	// there ever was.
	bugUsesOldLongLease
	// bugLoneDirectorIsDeaf means that newcomers mistake a lone director that stalls for a
	// deaf one.
	bugLoneDirectorIsDeaf
	// bugOwnsWithoutLease means that an owner answers ARP after its lease has ended, until it
	// has closed its buckets.
	bugOwnsWithoutLease
	// bugShortensAtOnce means that a heartbeat announces a lease that ends before the last
	// one.
	bugShortensAtOnce
	// bugTrustsShortSilence means that several silent directors are replaced after the short
	// lease.
	bugTrustsShortSilence
	// bugRenewsShortAlone means that a director that nobody answers renews a short lease.
	bugRenewsShortAlone
	// bugResumesWithOneAck means that a single ack ends a pause.
	bugResumesWithOneAck
	// bugIgnoresPingGap means that a ping reply counts although the link was down meanwhile.
	bugIgnoresPingGap
	// bugSwitchesWithoutGrant means that a director gives its old division up without a grant.
	bugSwitchesWithoutGrant
	// bugAnnouncesBothEarly means that a heartbeat announces two divisions before the kernel
	// has them.
	bugAnnouncesBothEarly
	// bugIgnoresDivisions means that a voter grants buckets whatever the claimant's divisions.
	bugIgnoresDivisions
	// bugKeepsOldConsent means that a grant counts although the director has requested another
	// division since.
	bugKeepsOldConsent
	// bugSwitchesUnsettled means that a director switches its division as soon as that is
	// granted.
	bugSwitchesUnsettled
	// bugForgetsConsent means that a voter does not record the switch that it granted.
	bugForgetsConsent
	// bugDividesUnsynced means that a director changes its division without the others'
	// connections.
	bugDividesUnsynced
)
