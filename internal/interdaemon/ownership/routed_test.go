package ownership

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"saru/partition"
)

var (
	routedNetworks = []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24"), netip.MustParsePrefix("2001:db8::10/128")}
	routedVIP      = netip.MustParseAddrPort("198.51.100.7:80")
	routedProber   = netip.MustParseAddr("10.9.0.1")
)

func routedReport() *Report { return NewRoutedReport(routedNetworks, []netip.Addr{routedProber}) }

func lanReport() *Report { return NewReport(plan, partition.FullSet(plan.Buckets)) }

// reportFor sends the report each second for longer than SettleTime, and returns the time then.
func reportFor(t *testing.T, f *Tracker, now time.Time, report *Report) time.Time {
	t.Helper()
	for range 2 * SettleTime / time.Second {
		now = now.Add(time.Second)
		if err := f.Update(now, report); err != nil {
			t.Fatal(err)
		}
	}
	return now
}

func TestRoutedAndLANSharesAreReportedTogether(t *testing.T) {
	for _, reports := range [][]*Report{{routedReport(), nil, lanReport()}, {lanReport(), routedReport()}} {
		report := overJSON(t, Combine(reports, ""))
		var f Tracker
		now := reportFor(t, &f, time.Unix(1_000_000, 0), report)
		if !f.IsRouted(routedVIP.Addr()) || !f.IsRouted(routedNetworks[1].Addr()) || f.IsRouted(vip.Addr()) {
			t.Errorf("routed are %v, want %v", f.RoutedShares(), routedNetworks)
		}
		if owner, since := f.OwnerOf(now, conn("10.1.2.3:4567", routedVIP, false)); owner != OwnerUnknown || !since.IsZero() {
			t.Errorf("a routed connection has the owner %v since %v", owner, since)
		}
		if !f.IsProbe(conn("10.9.0.1:4567", routedVIP, false)) || f.IsProbe(conn("10.1.2.3:4567", routedVIP, false)) {
			t.Error("probes and clients of the routed share are confused")
		}
		// An older syncd does not know the field, and must still learn of its buckets.
		var older Tracker
		report.RoutedShares = nil
		reportFor(t, &older, time.Unix(1_000_000, 0), report)
		for _, tracker := range []*Tracker{&f, &older} {
			if owner, _ := tracker.OwnerOf(now, conn("10.1.2.3:4567", vip, false)); owner != OwnedHere {
				t.Errorf("the LAN's connection has the owner %v, want %v", owner, OwnedHere)
			}
		}
	}
	if r := Combine([]*Report{nil}, ""); r != nil {
		t.Errorf("no reports give %+v", r)
	}
}

func TestAddressStaysRoutedUntilItGetsBuckets(t *testing.T) {
	var f Tracker
	now := reportFor(t, &f, time.Unix(1_000_000, 0), overJSON(t, Combine([]*Report{routedReport()}, "")))
	if n := f.ShareCount(now); n != 1 {
		t.Errorf("%d shares are counted, want 1", n)
	}
	// saru is dead for an hour, and after its restart the routed share is slow to answer.
	now = reportFor(t, &f, now.Add(time.Hour), lanReport())
	var restarted Tracker
	if err := restarted.RestoreRoutedShares(f.RoutedShares()); err != nil {
		t.Fatal(err)
	}
	changed := plan
	changed.VIPs, changed.Services = partition.Hosts(routedVIP.Addr()), nil
	for _, tracker := range []*Tracker{&f, &restarted} {
		if !tracker.IsRouted(routedVIP.Addr()) {
			t.Error("the address is no longer routed")
		}
		reportFor(t, tracker, now, NewReport(changed, partition.Set{}))
		if tracker.IsRouted(routedVIP.Addr()) || !tracker.IsRouted(routedNetworks[1].Addr()) {
			t.Errorf("after a change of mode, routed are %v", tracker.RoutedShares())
		}
	}
}

func TestRoutedAddressesAreBounded(t *testing.T) {
	var f Tracker
	now := time.Unix(1_000_000, 0)
	var last []netip.Prefix
	for i := range 20 {
		last = nil
		for j := range 1024 {
			last = append(last, netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(100 + i), byte(j >> 8), byte(j)}), 32))
		}
		if err := f.Update(now, NewRoutedReport(last, nil)); err != nil {
			t.Fatal(err)
		}
	}
	for _, bad := range [][]netip.Prefix{{{}}, slices.Repeat(routedNetworks, maxRoutedNetworks)} {
		if f.Update(now, NewRoutedReport(bad, nil)) == nil {
			t.Errorf("a report of %d networks, such as %v, was taken", len(bad), bad[0])
		}
	}
	if n := 1024 * len(f.RoutedShares()); n != maxRoutedNetworks || !f.IsRouted(last[0].Addr()) {
		t.Errorf("%d addresses are kept, want the newest %d", n, maxRoutedNetworks)
	}
}

func TestAddressThatSaruHasDroppedIsNoLongerRouted(t *testing.T) {
	var f Tracker
	now := reportFor(t, &f, time.Unix(1_000_000, 0), routedReport())
	// The time without saru does not count.
	for range 3 {
		if now = reportFor(t, &f, now.Add(time.Hour), lanReport()); !f.IsRouted(routedVIP.Addr()) {
			t.Fatal("the address is forgotten too early")
		}
	}
	for end := now.Add(2 * time.Minute); now.Before(end); {
		now = reportFor(t, &f, now, lanReport())
	}
	if f.HasRoutedShare() {
		t.Errorf("still routed: %v", f.RoutedShares())
	}
}
