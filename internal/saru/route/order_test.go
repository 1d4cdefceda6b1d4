package route

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"saru/internal/saru/settings"
	"saru/test/need"
	"saru/test/testnet"
)

func TestLastResortIsRepeatedOnlyWhileNewAndWithFewAddresses(t *testing.T) {
	need.Kernel(t, need.Plain)
	withRepetition := []string{settings.LastResortInterface, settings.FitInterface}
	for name, c := range map[string]struct {
		otherAddresses int
		age            time.Duration
		want           []string
	}{
		"new":                  {255, 0, withRepetition},
		"old":                  {0, 30 * time.Second, withRepetition[1:]},
		"beside a large share": {256, 0, withRepetition[1:]},
	} {
		t.Run(name, func(t *testing.T) {
			vips := []netip.Prefix{netip.MustParsePrefix("192.0.2.10/32")}
			var others []netip.Prefix
			for i := range c.otherAddresses {
				others = append(others, netip.PrefixFrom(netip.AddrFrom4([4]byte{198, 51, 100, byte(i)}), 32))
			}
			var in Interfaces
			renew := func() error {
				_, err := in.Apply(1, vips, time.Minute, Decision{Preferred: Add, LastResort: Add, Local: Add})
				return err
			}
			director := testnet.NewLAN(t, 1).Nodes[0]
			runIn(t, director, "ip link set lo up")
			for id, all := range map[int][]netip.Prefix{1: vips, 2: others} {
				mustWithin(t, director, func() error {
					_, err := in.Open(id, all, time.Minute, false)
					return err
				})
			}
			mustWithin(t, director, renew)
			in.lastResortAge.foundAt = time.Now().Add(-c.age)
			if got := listAnnouncingInterfaces(t, director, vips[0], renew); !slices.Equal(got, c.want) {
				t.Errorf("a renewal announces the address on %q, want %q", got, c.want)
			}
		})
	}
}

// listAnnouncingInterfaces returns the interfaces for which the kernel announces vip during change,
// in order. The list ends with saru-fit.
func listAnnouncingInterfaces(t *testing.T, ns testnet.Namespace, vip netip.Prefix, change func() error) (names []string) {
	t.Helper()
	updates, done := make(chan netlink.AddrUpdate, 16), make(chan struct{})
	defer close(done)
	mustWithin(t, ns, func() error { return netlink.AddrSubscribe(updates, done) })
	mustWithin(t, ns, change)
	for !slices.Contains(names, settings.FitInterface) {
		select {
		case u := <-updates:
			if u.LinkAddress.String() != vip.String() {
				continue
			}
			mustWithin(t, ns, func() error {
				link, err := netlink.LinkByIndex(u.LinkIndex)
				if err == nil {
					names = append(names, link.Attrs().Name)
				}
				return err
			})
		case <-time.After(time.Minute):
			t.Fatalf("saru-fit is not among %q", names)
		}
	}
	return names
}
