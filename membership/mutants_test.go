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
	{"no VOID", noVoid, []string{"late"}},
	{"no silence after a restart", noSilence, []string{"amnesia"}},
	{"a taker does not wait", takerDoesNotWait, []string{"lossy", "hung"}},
	{"a voter counts from its sending", watchFromSending, []string{"granted late"}},
	{"a full lease at the write", fullLeaseAtWrite, []string{"sleepy"}},
	{"silence is counted while stalled", countStalledSilence, []string{"sleepy"}},
	{"refused is taken for absent", refusedIsAbsent, []string{"mmaster"}},
	{"a release before the commit", releaseBeforeCommit, []string{"lossy", "nft"}},
	{"ineligible is taken for free", ineligibleIsFree, []string{"master", "mcuts"}},
	{"one epoch with two contents", sameEpoch, []string{"calm"}},
	{"no waiting for the connections", noBarrier, []string{"planned"}},
	{"a release without a taker", noTaker, []string{"planned"}},
	{"a release without lingering", noLinger, []string{"planned"}},
	{"both sides of a split keep", bothKeep, []string{"halves"}},
	{"no settling", noSettle, []string{"planned"}},
	{"a short stall closes the share", closeEarly, []string{"late ticks"}},
	{"who is too slow takes part again at once", noProof, []string{"one slow"}},
	{"a late tick begins all counts anew", lateResets, []string{"crawl"}},
	{"recordings count", believesRecordings, []string{"under replay"}},
	{"who left takes its word along", forgetsTheParted, []string{"third goes"}},
	{"an old word keeps a share", oldVouchers, []string{"lasting"}},
	{"a ping proves deafness", pingProvesDeafness, []string{"both reach"}},
	{"ping nodes are judged by the second", judgesReachAtOnce, []string{"pinged late"}},
	{"a share without a quorum", keepsWithoutQuorum, []string{"few", "mlasting"}},
	{"split votes last", neverYields, []string{"two claim"}},
	{"buckets are given to who cannot gain them", anyTaker, []string{"lasting"}},
	{"a long lease is forgotten", forgetsLongLeases, []string{"long lease"}},
	{"no settling after who is not heard", settlesOnlyHeard, []string{"unheard"}},
	{"refused claims are repeated for ever", repeatsRefused, []string{"apart"}},
	{"whom a majority hears has its share", trustsApart, []string{"only heard"}},
	{"of two machines with one name the last counts", twinsTakeTurns, []string{"twins"}},
	{"who has no quorum is only impaired", ranksOutvoted, []string{"last resort"}},
	{"drained directors get buckets back", refillsDrained, []string{"all drain"}},
	{"lingering counts as being ready", lingeringIsReady, []string{"planned", "chosen"}},
	{"a deaf director's grant is awaited", waitsForTheDeaf, []string{"lasting"}},
	{"a freeze keeps the share at the last resort", freezesLastResort, []string{"frozen split"}},
	{"a lease that was shortened still counts", remembersOldLeases, []string{"shortened"}},
	{"a lone director that stalls is taken for deaf", aloneIsDeaf, []string{"sleepy"}},
	{"an owner that hangs answers ARP", ownsWithoutLease, []string{"single"}},
	{"a shorter lease counts at once", shortensAtOnce, []string{"shortening"}},
	{"a short split counts", trustsShortSilence, []string{"brief split"}},
	{"a short lease is renewed alone", renewsShortAlone, []string{"brief split"}},
	{"one answer ends a pause", resumesWithOne, []string{"side changed"}},
	{"a ping counts after an outage", anyPingCounts, []string{"link flaps"}},
	{"a switch without a grant", switchesUnasked, []string{"services"}},
	{"both divisions are announced early", saysBothEarly, []string{"dcrashes"}},
	{"voters ignore divisions", ignoresDivisions, []string{"kept apart"}},
	{"a grant outlives its request", keepsOldConsent, []string{"fickle"}},
	{"a switch without settling", switchesUnsettled, []string{"services"}},
	{"voters forget a switch", forgetsConsent, []string{"fickle"}},
	{"a new division without the connections", dividesUnsynced, []string{"services"}},
}

// fullLeaseAtWrite is a mistake of the kernel's part, not of the Core's.
const fullLeaseAtWrite mutant = 1 << 62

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
