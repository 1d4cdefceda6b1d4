package claimfilter

import (
	"errors"
	"net/netip"
	"os/exec"
	"testing"

	"saru/test/fixture/nfttest"
	"saru/test/need"
	"saru/test/testnet"
)

func TestSavedRulesetLoads(t *testing.T) {
	need.Kernel(t, need.Plain)
	need.Packages(t, "nftables")
	vips := []netip.Prefix{netip.MustParsePrefix("10.9.0.100/32"), netip.MustParsePrefix("10.9.0.102/32"), netip.MustParsePrefix("2001:db8::/64")}
	const addLAN = `ip link add lan0 index 7 type bridge; for a in 10.9.0.2/24 10.9.0.100 2001:db8::1; do ip address add $a dev lan0; done`
	err := testnet.Within(testnet.NewNamespace(t), func() error {
		f, err := Open()
		if err != nil {
			return err
		}
		return errors.Join(exec.Command("sh", "-ec", addLAN).Run(), f.Set(vips, vips, []Interface{{Index: 7}}), nfttest.CheckListingLoads(), f.Close())
	})
	if err != nil {
		t.Fatal(err)
	}
}
