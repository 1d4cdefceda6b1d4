package nft

import (
	"net/netip"
	"testing"
	"time"

	"saru/partition"
)

// The kernel walks the whole declared size of a set with timeouts each second.
func TestNoSetWithTimeoutsIsDeclaredLarge(t *testing.T) {
	d, err := partition.NewDivider(partition.Plan{
		Buckets: 256, VIPs: partition.Hosts(netip.MustParseAddr("10.9.0.100"), netip.MustParseAddr("fd00:9::100")),
		Default: partition.Division{Sense: partition.SrcAddr},
	})
	if err != nil {
		t.Fatal(err)
	}
	tb := newTable("saru", d.IdentityChange(), 0, false)
	tb.addResetDelaySets(&Config{ResetDelay: time.Second})
	for _, s := range tb.initialSets() {
		if s.HasTimeout && s.Size > 256 {
			t.Errorf("set %s is declared with %d elements", s.Name, s.Size)
		}
	}
}
