package ownports

import (
	"errors"
	"net/netip"
	"testing"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nftable"
	"saru/partition"
	"saru/test/lib/fixture/nfttest"
	"saru/test/lib/need"
	"saru/test/lib/testnet"
)

func TestSavedRulesetLoads(t *testing.T) {
	need.Kernel(t, need.Plain)
	nfts := nfttest.DebianReleases(t)
	vip4, vip6 := netip.MustParseAddr("10.9.0.100"), netip.MustParseAddr("2001:db8::100")
	p := policy{
		Addresses: partition.Hosts(vip4, vip6), Marks: []mark{{5, true}, {6, false}},
		Ports: []port{{vip4, unix.IPPROTO_TCP, 80}, {vip6, unix.IPPROTO_UDP, 53}, {vip6, unix.IPPROTO_TCP, 0}, {Protocol: unix.IPPROTO_TCP, Number: probePort}},
	}
	testnet.MustWithin(t, testnet.NewNamespace(t), func() error {
		table := nftable.NewKeeper(nftables.TableFamilyINet, "saru"+tableSuffix)
		return errors.Join(table.Set("", p.describeTable), nfts.CheckRuleset(), table.Close())
	})
}
