package owncalls

import (
	"errors"
	"testing"

	"saru/test/lib/fixture/nfttest"
	"saru/test/lib/need"
	"saru/test/lib/testnet"
)

func TestSavedRulesetLoads(t *testing.T) {
	need.Kernel(t, need.Plain)
	need.KernelOptions(t, "NFT_FIB_IPV4")
	nfts := nfttest.DebianReleases(t)
	err := testnet.Within(testnet.NewNamespace(t), func() error {
		g := NewGuard()
		return errors.Join(g.Set([]string{"eth0"}), nfts.CheckRuleset(), g.Close())
	})
	if err != nil {
		t.Fatal(err)
	}
}
