package membership

import (
	"go/ast"
	"go/parser"
	"go/token"
	"testing"
)

// mutantCases lists the mutants of the protocol and of the simulated kernel. Each must make
// some world fail: a random one, one of slow machines, or a scenario of its own.
var mutantCases = []struct {
	name   string
	mutant mutant
	// caughtBy names the worlds, of which at least one must fail.
	caughtBy []string
}{
	{"an old grant opens a bucket that was given up", bugStaleGrantOpensBucket, []string{"late"}},
	{"no silence after a restart", bugVotesAfterRestart, []string{"amnesia"}},
	{"a taker does not wait", bugShortPromises, []string{"lossy", "hung"}},
	{"a voter counts from its sending", bugPromiseCountsFromEcho, []string{"granted late"}},
	{"a full lease at the write", bugFullLeaseAtWrite, []string{"sleepy"}},
	{"silence is counted while stalled", bugCountsOwnStallAsPeerSilence, []string{"sleepy"}},
	{"refused is taken for absent", bugIgnoresRefusals, []string{"mmaster"}},
	{"a release before the commit", bugReleaseBeforeReadBack, []string{"lossy", "nft"}},
	{"ineligible is taken for free", bugIgnoresUnreadyClaims, []string{"master", "mcuts"}},
	{"one epoch with two contents", bugReusesEpoch, []string{"calm"}},
	{"no waiting for the connections", bugSkipsBarrier, []string{"planned"}},
	{"a release without a taker", bugReleaseWithoutTaker, []string{"planned"}},
	{"a release without lingering", bugSkipsLinger, []string{"planned"}},
	{"both sides of a split keep", bugBothWinConflict, []string{"halves"}},
	{"no settling", bugSkipsSettleDelay, []string{"planned"}},
	{"a short stall closes the share", bugClosesAfterShortStall, []string{"late ticks"}},
	{"a slow director skips its probation", bugSkipsProbation, []string{"one slow"}},
	{"a late tick begins all counts anew", bugLateTickResetsSilence, []string{"crawl"}},
	{"replays count", bugTrustsReplays, []string{"under replay"}},
	{"the list of a director that left is forgotten", bugIgnoresNodesHeardByLeaver, []string{"third goes"}},
	{"an old echo renews a lease", bugTrustsOldEchoes, []string{"lasting"}},
	{"a ping proves deafness", bugPingProvesDeafness, []string{"both reach"}},
	{"a failed ping node counts too soon", bugImpairedTooSoon, []string{"pinged late"}},
	{"a share without a quorum", bugStaysAssignedWithoutQuorum, []string{"few", "mlasting"}},
	{"split votes last", bugKeepsClaimsWithSplitVotes, []string{"two claim"}},
	{"buckets go to directors that cannot gain them", bugIgnoresNetworkCuts, []string{"lasting"}},
	{"a long lease is forgotten", bugForgetsLongLeases, []string{"long lease"}},
	{"no settling after an unheard giver", bugSettlesOnlyAfterHeardRelease, []string{"unheard"}},
	{"refused claims are repeated for ever", bugRetriesForever, []string{"apart"}},
	{"a director that a majority hears keeps an unserved seat", bugSkipsVacancyProbes, []string{"only heard"}},
	{"of two machines with one name the last counts", bugLastCloneWins, []string{"late twin"}},
	{"a director without a quorum ranks as impaired", bugGetsBucketsWithoutQuorum, []string{"last resort"}},
	{"drained directors get buckets back", bugRefillsDrainedDirector, []string{"all drain"}},
	{"lingering counts as being ready", bugLingeringIsReady, []string{"planned", "chosen"}},
	{"a deaf director's grant is awaited", bugWaitsForDeafVoter, []string{"lasting"}},
	{"a freeze keeps the share at the last resort", bugFreezeKeepsBucketsOnDrained, []string{"frozen split"}},
	{"a lease that was shortened still counts", bugUsesOldLongLease, []string{"shortened"}},
	{"a lone director that stalls is taken for deaf", bugTakesStalledDirectorForDeaf, []string{"lone stall"}},
	{"an owner that hangs answers ARP", bugOwnsWithoutLease, []string{"single"}},
	{"a shorter lease counts at once", bugAnnouncesShortLeaseTooEarly, []string{"shortening"}},
	{"a short split counts", bugReplacesSilentPeersTooSoon, []string{"brief split"}},
	{"a short lease is renewed alone", bugRenewsShortLeaseWithoutAck, []string{"brief split"}},
	{"one answer ends a pause", bugResumesWithOneAck, []string{"side changed"}},
	{"a ping counts after an outage", bugIgnoresPingGap, []string{"link flaps"}},
	{"a switch without a grant", bugSwitchesDivisionWithoutGrant, []string{"services"}},
	{"both divisions are announced early", bugAnnouncesBothDivisionsEarly, []string{"dcrashes"}},
	{"voters ignore divisions", bugIgnoresDivisions, []string{"kept apart"}},
	{"a grant outlives its request", bugUsesStaleDivisionConsent, []string{"fickle"}},
	{"a switch without settling", bugSwitchesDivisionWithoutDelay, []string{"services"}},
	{"voters forget a switch", bugForgetsDivisionConsent, []string{"fickle"}},
	{"a new division without the connections", bugChangesDivisionWithoutSync, []string{"services"}},
	{"a deaf director takes over", bugIgnoresOwnLink, []string{"turns deaf"}},
	{"the notice of a takeover is ignored", bugIgnoresTakeoverNotice, []string{"one way"}},
	{"a lease without an ack is used up", bugKeepsUnbackedLease, []string{"one way"}},
	{"two directors give way in turns", bugBothTakeOtherForGivenWay, []string{"both queue"}},
	{"a dead path stays the only one", bugKeepsOnePath, []string{"paths"}},
	{"a dead path costs a whole tick", bugAwaitsTickAfterLostAck, []string{"paths"}},
}

// bugFullLeaseAtWrite is a mutant of the simulated kernel, and not of the Core. The lease
// counts from the confirmation instead of the arming.
const bugFullLeaseAtWrite mutant = 1 << 62

// Every mutant must name the worlds that catch it.
func TestEveryInjectedBugHasScenarioThatCatchesIt(t *testing.T) {
	file, err := parser.ParseFile(token.NewFileSet(), "mutant.go", nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	var tried mutant
	for _, m := range mutantCases {
		tried |= m.mutant
	}
	for _, d := range file.Decls {
		if d, ok := d.(*ast.GenDecl); ok && d.Tok == token.CONST {
			for i, s := range d.Specs {
				if name := s.(*ast.ValueSpec).Names[0].Name; tried>>i&1 == 0 {
					t.Errorf("mutant %s is not in mutantCases", name)
				}
			}
		}
	}
}
