package membership

import (
	"go/ast"
	"go/parser"
	"go/token"
	"testing"
)

// mistakes are deliberate errors in the protocol or its kernel part. Each must make
// some worlds fail: random ones, those of slow machines, or a scenario of its own.
var mistakes = []struct {
	name string
	mut  mutant
	by   []string // any of these shows it
}{
	{"no VOID", bugOldGrantOpens, []string{"late"}},
	{"no silence after a restart", bugVotesAfterRestart, []string{"amnesia"}},
	{"a taker does not wait", bugShortPromises, []string{"lossy", "hung"}},
	{"a voter counts from its sending", bugPromiseFromEcho, []string{"granted late"}},
	{"a full lease at the write", bugFullLeaseAtWrite, []string{"sleepy"}},
	{"silence is counted while stalled", bugCountsOwnStall, []string{"sleepy"}},
	{"refused is taken for absent", bugIgnoresRefusals, []string{"mmaster"}},
	{"a release before the commit", bugReleaseBeforeReadBack, []string{"lossy", "nft"}},
	{"ineligible is taken for free", bugIgnoresUnreadyClaims, []string{"master", "mcuts"}},
	{"one epoch with two contents", bugReusesEpoch, []string{"calm"}},
	{"no waiting for the connections", bugSkipsBarrier, []string{"planned"}},
	{"a release without a taker", bugReleaseWithoutTaker, []string{"planned"}},
	{"a release without lingering", bugSkipsLinger, []string{"planned"}},
	{"both sides of a split keep", bugBothWinConflict, []string{"halves"}},
	{"no settling", bugSkipsSettle, []string{"planned"}},
	{"a short stall closes the share", bugClosesEarly, []string{"late ticks"}},
	{"who is too slow takes part again at once", bugSkipsProbation, []string{"one slow"}},
	{"a late tick begins all counts anew", bugLateTickResetsSilence, []string{"crawl"}},
	{"recordings count", bugTrustsReplays, []string{"under replay"}},
	{"who left takes its word along", bugForgetsListOfLeaver, []string{"third goes"}},
	{"an old word keeps a share", bugTrustsOldEchoes, []string{"lasting"}},
	{"a ping proves deafness", bugPingProvesDeafness, []string{"both reach"}},
	{"ping nodes are judged by the second", bugImpairedTooSoon, []string{"pinged late"}},
	{"a share without a quorum", bugSeatWithoutQuorum, []string{"few", "mlasting"}},
	{"split votes last", bugKeepsSplitClaims, []string{"two claim"}},
	{"buckets are given to who cannot gain them", bugIgnoresCuts, []string{"lasting"}},
	{"a long lease is forgotten", bugForgetsLongLeases, []string{"long lease"}},
	{"no settling after who is not heard", bugSettlesOnlyHeard, []string{"unheard"}},
	{"refused claims are repeated for ever", bugRetriesForever, []string{"apart"}},
	{"whom a majority hears has its share", bugSkipsTestClaims, []string{"only heard"}},
	{"of two machines with one name the last counts", bugLastCloneWins, []string{"twins"}},
	{"who has no quorum is only impaired", bugRanksWithoutQuorum, []string{"last resort"}},
	{"drained directors get buckets back", bugRefillsDrained, []string{"all drain"}},
	{"lingering counts as being ready", bugLingeringIsReady, []string{"planned", "chosen"}},
	{"a deaf director's grant is awaited", bugWaitsForDeafVoter, []string{"lasting"}},
	{"a freeze keeps the share at the last resort", bugFreezesLastResort, []string{"frozen split"}},
	{"a lease that was shortened still counts", bugUsesOldLongLease, []string{"shortened"}},
	{"a lone director that stalls is taken for deaf", bugLoneDirectorIsDeaf, []string{"sleepy"}},
	{"an owner that hangs answers ARP", bugOwnsWithoutLease, []string{"single"}},
	{"a shorter lease counts at once", bugShortensAtOnce, []string{"shortening"}},
	{"a short split counts", bugTrustsShortSilence, []string{"brief split"}},
	{"a short lease is renewed alone", bugRenewsShortAlone, []string{"brief split"}},
	{"one answer ends a pause", bugResumesWithOneAck, []string{"side changed"}},
	{"a ping counts after an outage", bugIgnoresPingGap, []string{"link flaps"}},
	{"a switch without a grant", bugSwitchesWithoutGrant, []string{"services"}},
	{"both divisions are announced early", bugAnnouncesBothEarly, []string{"dcrashes"}},
	{"voters ignore divisions", bugIgnoresDivisions, []string{"kept apart"}},
	{"a grant outlives its request", bugKeepsOldConsent, []string{"fickle"}},
	{"a switch without settling", bugSwitchesUnsettled, []string{"services"}},
	{"voters forget a switch", bugForgetsConsent, []string{"fickle"}},
	{"a new division without the connections", bugDividesUnsynced, []string{"services"}},
}

// bugFullLeaseAtWrite is a mistake of the kernel's part, not of the Core's.
const bugFullLeaseAtWrite mutant = 1 << 62

// Every mutant must name the worlds that catch it.
func TestAllMutantsAreTried(t *testing.T) {
	file, err := parser.ParseFile(token.NewFileSet(), "mutant.go", nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	var tried mutant
	for _, m := range mistakes {
		tried |= m.mut
	}
	for _, d := range file.Decls {
		if d, ok := d.(*ast.GenDecl); ok && d.Tok == token.CONST {
			for i, s := range d.Specs {
				if name := s.(*ast.ValueSpec).Names[0].Name; tried>>i&1 == 0 {
					t.Errorf("mutant %s is not among the mistakes", name)
				}
			}
		}
	}
}
