package ownership

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"saru/internal/base/prefix"
)

// maxRoutedNetworks bounds the routed addresses and networks that a Tracker holds. saru has at
// most 16 shares of 1,024.
const maxRoutedNetworks = 1 << 14

// forgetRoutedAfter is how long saru's reports must omit an address before it is no longer routed.
const forgetRoutedAfter = time.Minute

// A RoutedShare is a share in mode routed. The routers may send any packet to any director, so
// its connections have no owner.
type RoutedShare struct {
	Addresses []netip.Prefix `json:"addresses"`
	// ProbeSources are the client addresses of the directors' own test connections, which
	// syncd does not mirror.
	ProbeSources []netip.Addr `json:"probers,omitempty"`
}

// Equal reports whether s and o have the same addresses and probe sources, in the same order.
func (s RoutedShare) Equal(o RoutedShare) bool {
	return slices.Equal(s.Addresses, o.Addresses) && slices.Equal(s.ProbeSources, o.ProbeSources)
}

// NewRoutedReport returns the report of a share in mode routed. It depends on the settings
// alone, so a share gives it in every state, also while it waits. probeSources may be nil.
func NewRoutedReport(addresses []netip.Prefix, probeSources []netip.Addr) *Report {
	return &Report{RoutedShares: []RoutedShare{{Addresses: addresses, ProbeSources: probeSources}}}
}

// Combine makes one report of those of a director's shares, and skips nil ones. It returns nil
// if there are none. Plans whose IDs are in knownPlans are left out.
//
// An older syncd refuses a report in which any share lacks a plan, and ignores fields that it
// does not know. So routed shares are listed apart from the others.
func Combine(reports []*Report, knownPlans string) *Report {
	var withBuckets []Report
	var routed []RoutedShare
	for _, r := range reports {
		if r == nil {
			continue
		}
		routed = append(routed, r.RoutedShares...)
		if r.hasBuckets() {
			one := *r
			one.RoutedShares = nil
			one.OmitKnownPlan(knownPlans)
			withBuckets = append(withBuckets, one)
		}
	}
	if len(withBuckets)+len(routed) == 0 {
		return nil
	}
	var all Report
	if len(withBuckets) > 0 {
		all = withBuckets[0]
		all.OtherShares = withBuckets[1:]
	}
	all.RoutedShares = routed
	return &all
}

// hasBuckets reports whether r describes a share with buckets, and not only routed shares.
func (r *Report) hasBuckets() bool { return len(r.RoutedShares) == 0 || r.ServedBucketsHex != "" }

// A routedSet holds the addresses that are known to be routed. It is never changed once made.
type routedSet struct {
	// shares begins with those of the last report, which are reportedCount many. The rest is
	// left from earlier reports.
	shares        []RoutedShare
	reportedCount int
	shareByVIP    prefix.Map[*RoutedShare]
}

// checkRoutedShares returns an error if shares cannot be from saru.
func checkRoutedShares(shares []RoutedShare) error {
	n := 0
	for _, s := range shares {
		n += max(1, len(s.Addresses))
		if slices.ContainsFunc(s.Addresses, func(p netip.Prefix) bool { return !p.IsValid() }) {
			return fmt.Errorf("ownership: a routed address of %v is invalid", s.Addresses)
		}
	}
	if n > maxRoutedNetworks {
		return fmt.Errorf("ownership: %d routed addresses are more than %d", n, maxRoutedNetworks)
	}
	return nil
}

// newRoutedSet returns the set of the reported shares, and of those earlier addresses that no
// reported share has now. An address that a report merely omits stays routed for a while,
// because it may be on its way from one share to another.
func newRoutedSet(reported []RoutedShare, withBuckets []*share, earlier []RoutedShare) *routedSet {
	set := &routedSet{shares: slices.Clone(reported), reportedCount: len(reported)}
	var named []netip.Prefix
	for _, s := range reported {
		named = append(named, s.Addresses...)
	}
	room := maxRoutedNetworks - len(named)
	for _, s := range withBuckets {
		named = append(named, s.plan.VIPs...)
	}
	var index prefix.Map[struct{}]
	for _, p := range named {
		index.Set(p, struct{}{})
	}
	isNamed := func(p netip.Prefix) bool {
		return index.Contains(p.Addr()) || !p.IsSingleIP() && slices.ContainsFunc(named, p.Overlaps)
	}
	for _, s := range earlier {
		s.Addresses = slices.DeleteFunc(slices.Clone(s.Addresses), isNamed)
		room -= len(s.Addresses)
		if len(s.Addresses) > 0 && room >= 0 {
			set.shares = append(set.shares, s)
		}
	}
	for i := range set.shares {
		for _, p := range set.shares[i].Addresses {
			set.shareByVIP.Set(p, &set.shares[i])
		}
	}
	return set
}

// updateRouted takes the routed shares of a valid report. The caller holds tracker.updateMu.
func (tracker *Tracker) updateRouted(now time.Time, reported []RoutedShare, withBuckets []*share, bucketSharesChanged bool) {
	switch last := tracker.routed.Load(); {
	case last == nil && len(reported) == 0:
	case last == nil:
		tracker.routed.Store(newRoutedSet(reported, nil, nil))
	case bucketSharesChanged || !slices.EqualFunc(reported, last.shares[:last.reportedCount], RoutedShare.Equal):
		tracker.routed.Store(newRoutedSet(reported, withBuckets, last.shares))
		tracker.sameSharesSince = now
	case now.Sub(tracker.lastReportAt) > MaxReportAge:
		tracker.sameSharesSince = now
	case len(last.shares) > last.reportedCount && now.Sub(tracker.sameSharesSince) >= forgetRoutedAfter:
		tracker.routed.Store(newRoutedSet(reported, nil, nil))
	}
}

// routedShareOf returns the routed share that has the virtual address, or nil.
func (tracker *Tracker) routedShareOf(virtual netip.Addr) *RoutedShare {
	set := tracker.routed.Load()
	if set == nil {
		return nil
	}
	s, _ := set.shareByVIP.Get(virtual)
	return s
}

// IsRouted reports whether the virtual address belongs to a routed share. That does not expire
// with saru's report, because a director without saru still forwards. It ends when saru
// reports the address in a share with buckets, or has reported without it for forgetRoutedAfter.
func (tracker *Tracker) IsRouted(virtual netip.Addr) bool {
	return tracker.routedShareOf(virtual) != nil
}

// HasRoutedShare reports whether IsRouted is true for any address.
func (tracker *Tracker) HasRoutedShare() bool { return len(tracker.RoutedShares()) > 0 }

// RoutedShares returns the shares for whose addresses IsRouted is true. The caller must not
// change them.
func (tracker *Tracker) RoutedShares() []RoutedShare {
	if set := tracker.routed.Load(); set != nil {
		return set.shares
	}
	return nil
}

// RestoreRoutedShares takes the result of RoutedShares from an earlier run. Call it before Update.
func (tracker *Tracker) RestoreRoutedShares(shares []RoutedShare) error {
	if err := checkRoutedShares(shares); err != nil {
		return err
	}
	tracker.addProbeSourcesOf(shares)
	tracker.routed.Store(newRoutedSet(nil, nil, shares))
	return nil
}

func (tracker *Tracker) addProbeSourcesOf(shares []RoutedShare) {
	for _, s := range shares {
		tracker.probeSources.add(s.ProbeSources)
	}
}
