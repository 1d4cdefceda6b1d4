package guard

import (
	"testing"

	"saru/test/fixture/nfttest"
	"saru/test/testnet"
)

func TestSavedRulesetLoads(t *testing.T) {
	atEachHook(t, endless, maxAnswers, func(t *testing.T, s *site) {
		s.checkConnectionSurvives("192.0.2.10")
		s.must(testnet.Within(s.director, func() error { return nfttest.CheckListingLoads() }))
	})
}
