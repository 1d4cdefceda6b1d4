package balancer

import (
	"net/netip"
	"testing"
	"time"
)

func TestOnlyRegularChecksOfOtherHostsExtendTrust(t *testing.T) {
	at := func(second int) time.Time { return time.Unix(int64(second), 0) }
	for name, c := range map[string]struct {
		passed, failed []int
		want           int
	}{
		"one request":           {[]int{7}, nil, 7},
		"each 5 s":              {[]int{0, 5, 10}, []int{15, 20}, 25},
		"two probers":           {[]int{0, 1, 5, 6}, nil, 18},
		"interval learned late": {[]int{0}, []int{2}, 6},
		"rare requests":         {[]int{0, 60}, nil, 60},
	} {
		var checks Checks
		for i, second := range append(c.passed, c.failed...) {
			checks.Record(at(second), netip.MustParseAddr("192.0.2.1"), i < len(c.passed))
			checks.Record(at(second), netip.IPv6Loopback(), true)
		}
		if got := checks.TrustedUntil(); !got.Equal(at(c.want)) {
			t.Errorf("%s: trusted until %d, want %d", name, got.Unix(), c.want)
		}
	}
}
