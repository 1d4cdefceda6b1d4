package membership

// A mutant is a deliberate error in the protocol. The simulation must catch
// each; outside tests it is 0.
type mutant uint

const (
	noVoid              mutant = 1 << iota // grants of earlier heartbeats open what was given up since
	noSilence                              // a restarted voter grants at once
	takerDoesNotWait                       // promises and silence end long before the lease
	watchFromSending                       // a voter counts from when it sent what the holder answers
	countStalledSilence                    // silence is counted while the daemon itself slept
	refusedIsAbsent                        // a refusal counts like no answer
	releaseBeforeCommit                    // buckets are released when the close is asked, not when read back
	ineligibleIsFree                       // what a director that is not ready claims is free
	sameEpoch                              // a master gives a new content to an epoch that it has issued
	noBarrier                              // a taker does not wait for the connections
	noTaker                                // a giver releases before the taker has rest
	noLinger                               // a giver drops established flows with the new ones
	bothKeep                               // after a split both sides keep what they have
	noSettle                               // a taker opens at once
	closeEarly                             // a short stall closes the share
	noProof                                // a director that is too slow takes part again at once
	lateResets                             // a late tick begins all counts of silence again
	believesRecordings                     // heartbeats from before a restart count
	forgetsTheParted                       // whom a director that has left heard need not answer
	oldVouchers                            // a node that heard this node in the last lease shows for all of it that it can send
	pingProvesDeafness                     // also that of a director that reaches ping nodes itself
	judgesReachAtOnce                      // a node that notices first that a ping node fails gives its share away
	keepsWithoutQuorum                     // a director without a quorum keeps its seat
	neverYields                            // of two with some votes each none gives way
	anyTaker                               // what moves goes to directors that can gain nothing, too
	forgetsLongLeases                      // a voter knows only the leases of those whom it hears
	settlesOnlyHeard                       // a taker opens at once what somebody released whom it does not hear
	repeatsRefused                         // refused claims are repeated at once for ever
	trustsApart                            // whom a majority hears keeps its share though it has nothing open
	twinsTakeTurns                         // of two machines with one name, whichever proved itself last counts
	ranksOutvoted                          // a director without a quorum may have a share if all others are as unfit
	refillsDrained                         // the last director to drain shares its buckets with those that drained before
	lingeringIsReady                       // a director announces that it is ready for buckets on which it only lingers
	waitsForTheDeaf                        // a director that hears nobody must grant, since others list it
	freezesLastResort                      // under freeze a drained director keeps what it took while it was alone
	remembersOldLeases                     // cuts are judged by the longest lease that there ever was
	aloneIsDeaf                            // newcomers take a lone director that stalls for a deaf one
)
