package membership

// A mutant is a deliberate bug in the protocol, which the simulation must catch. Each is
// behind a call of Core.hasBug, and is compiled only with the build tag "mutants".
type mutant uint64

const (
	noVoid              mutant = 1 << iota // old grants open buckets that were given up since
	noSilence                              // a restarted voter grants at once
	takerDoesNotWait                       // promises and silence end long before the lease
	watchFromSending                       // a promise counts from the voter's echoed heartbeat
	countStalledSilence                    // silence is counted while the daemon itself slept
	refusedIsAbsent                        // a refusal counts like no answer
	releaseBeforeCommit                    // buckets are released when the close is asked, not when read back
	ineligibleIsFree                       // the claims of a director that is not ready are ignored
	sameEpoch                              // a master gives a new content to an epoch that it has issued
	noBarrier                              // a taker does not wait for the connections
	noTaker                                // a giver releases before the taker has rest
	noLinger                               // a giver drops established flows with the new ones
	bothKeep                               // after a split both sides keep their buckets
	noSettle                               // a taker opens at once
	closeEarly                             // a short stall closes the share
	noProof                                // a director that is too slow takes part again at once
	lateResets                             // a late tick begins all counts of silence again
	believesRecordings                     // heartbeats from before a restart count
	forgetsTheParted                       // the nodes that a departed director listed need not answer
	oldVouchers                            // an echo shows for a whole lease that this node can send
	pingProvesDeafness                     // a peer counts as deaf although it reaches ping nodes
	judgesReachAtOnce                      // a node that notices first that a ping node fails gives its share away
	keepsWithoutQuorum                     // a director without a quorum keeps its seat
	neverYields                            // two directors with split votes never yield
	anyTaker                               // buckets move to directors that cannot gain them
	forgetsLongLeases                      // a voter knows only the leases of its own peers
	settlesOnlyHeard                       // a taker opens at once after an unheard director's release
	repeatsRefused                         // refused claims are repeated at once for ever
	trustsApart                            // a director that a majority hears keeps its seat with nothing open
	twinsTakeTurns                         // of two machines with one name, whichever proved itself last counts
	ranksOutvoted                          // a director without a quorum may have a share if all others are as unfit
	refillsDrained                         // the last director to drain shares its buckets with those that drained before
	lingeringIsReady                       // a director announces that it is ready for buckets on which it only lingers
	waitsForTheDeaf                        // a director that hears nobody must grant, since others list it
	freezesLastResort                      // under freeze a drained director keeps the buckets that it took as the last resort
	remembersOldLeases                     // cuts are judged by the longest lease that there ever was
	aloneIsDeaf                            // newcomers take a lone director that stalls for a deaf one
	ownsWithoutLease                       // an owner answers ARP until it has closed its buckets
	shortensAtOnce                         // a heartbeat announces a lease that ends before the last one
	trustsShortSilence                     // several silent directors are replaced after the short lease
	renewsShortAlone                       // a director that nobody answers renews a short lease
	resumesWithOne                         // one answer ends a pause
	anyPingCounts                          // a ping node vouches for a link that was down meanwhile
	switchesUnasked                        // a director gives its old division up without a grant
	saysBothEarly                          // a heartbeat announces two divisions before the kernel has them
	ignoresDivisions                       // a voter grants buckets whatever the claimant's divisions
	keepsOldConsent                        // a grant counts although the director has asked for something else since
	switchesUnsettled                      // a director switches as soon as that is granted
	forgetsConsent                         // a voter does not record the switch that it granted
	dividesUnsynced                        // a director changes its division without the others' connections
)
