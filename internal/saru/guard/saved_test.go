package guard

import (
	"testing"

	"saru/test/fixture/nfttest"
	"saru/test/testnet"
)

func TestSavedRulesetLoads(t *testing.T) {
	s := newSite(t, endless, maxAnswers)
	s.checkConnectionSurvives("192.0.2.10")
	s.must(testnet.Within(s.director, func() error { return nfttest.CheckListingLoads() }))
}
