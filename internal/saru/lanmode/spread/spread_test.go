package spread

import (
	"net/netip"
	"runtime"
	"slices"
	"testing"
	"time"

	"saru/internal/deal"
	"saru/membership"
	"saru/partition"
)

var (
	vip        = netip.MustParseAddr("10.9.0.100")
	hop1, hop2 = netip.MustParseAddr("10.9.0.101"), netip.MustParseAddr("10.9.0.102")
)

// dealTo returns the deal of vip, hop1 and hop2 in which these directors have their buckets open.
func dealTo(findOtherAddresses func(string) []netip.Prefix, directors ...string) Deal {
	d := NewDeal(partition.Hosts(vip), partition.Hosts(hop1, hop2))
	holdings := []membership.Holding{{Name: "d1"}, {Name: "d2"}, {Name: "d3"}}
	for i, name := range directors {
		if j := slices.IndexFunc(holdings, func(h membership.Holding) bool { return h.Name == name }); j >= 0 {
			holdings[j].Open.Add(d[i].bucket)
		}
	}
	return d.WithHolders(holdings, findOtherAddresses)
}

func lacksNothing(string) []netip.Prefix { return nil }

func TestAddressThatItsHolderLacksGoesToServingDirectorThatHasIt(t *testing.T) {
	for _, tc := range []struct {
		lacking []string
		want    string
	}{
		{nil, "d3"},
		{[]string{"d3"}, "d2"},
		// d1 has no bucket, so it is not fit.
		{[]string{"d2", "d3"}, ""},
	} {
		findOtherAddresses := func(director string) []netip.Prefix {
			if slices.Contains(tc.lacking, director) {
				return partition.Hosts(hop1, hop2)
			}
			return nil
		}
		if got := dealTo(findOtherAddresses, "d3", "d2", "d3")[0].Director; got != tc.want {
			t.Errorf("%v lack the address, and it goes to %q, want %q", tc.lacking, got, tc.want)
		}
	}
}

func TestMissingRouteNeedsEvidence(t *testing.T) {
	askForVIP := func(w *RouteWatch, now time.Time) { w.NoteRequestOfRouter(now, vip) }
	askFromLAN := func(hosts int) func(*RouteWatch, time.Time) {
		return func(w *RouteWatch, now time.Time) {
			for i := range 100 {
				w.NoteRequestOfHost(now, vip, netip.AddrFrom4([4]byte{10, 9, 0, byte(10 + i%hosts)}))
			}
		}
	}
	served := Traffic{IsServedHere: true, Clients: 1}
	for name, tc := range map[string]struct {
		directors []string
		begin     func(*RouteWatch, time.Time)
		traffic   Traffic
		// want is when the alarm comes, or 0 for never.
		want time.Duration
	}{
		"the router asks for the virtual IP": {begin: askForVIP, traffic: served, want: minSuspicion},
		"many clients":                       {traffic: Traffic{IsServedHere: true, Clients: 30}, want: clientCountTime},
		"many clients on the LAN":            {begin: askFromLAN(30), traffic: Traffic{IsServedHere: true, Clients: 30}},
		"a router asks from another address": {begin: askFromLAN(2), traffic: Traffic{IsServedHere: true, Clients: 30}, want: clientCountTime},
		"few clients":                        {traffic: Traffic{IsServedHere: true, Clients: 29}},
		"no client":                          {begin: askForVIP},
		"another director has clients":       {begin: askForVIP, traffic: Traffic{IsServedHere: true, IsServedElsewhere: true, Clients: 1000}},
		"this director has all next hops":    {directors: []string{"d1", "d1", "d1"}, begin: askForVIP, traffic: served},
		"nobody has the other next hop":      {directors: []string{"d1", "d1", ""}, begin: askForVIP, traffic: served},
		"another director has the address":   {directors: []string{"d2", "d1", "d2"}, begin: askForVIP, traffic: served},
		"the router asks for a next hop later": {traffic: served, begin: func(w *RouteWatch, now time.Time) {
			askForVIP(w, now)
			w.NoteRequestForNextHop(hop2)
		}},
	} {
		if tc.directors == nil {
			tc.directors = []string{"d1", "d1", "d2"}
		}
		d, start := dealTo(lacksNothing, tc.directors...), time.Unix(1, 0)
		var w RouteWatch
		if tc.begin != nil {
			tc.begin(&w, start)
		}
		var got time.Duration
		for age := time.Duration(0); age < 2*clientCountTime && got == 0; age += time.Second {
			if len(w.FindUnrouted(start.Add(age), d, "d1", func(netip.Addr) Traffic { return tc.traffic })) > 0 {
				got = age
			}
		}
		if got != tc.want {
			t.Errorf("%s: the alarm comes after %v, want %v", name, got, tc.want)
		}
	}
}

// The watch runs every second, and garbage collections can delay heartbeats.
func TestRouteWatchMakesLittleGarbageWithManyAddresses(t *testing.T) {
	var vips []netip.Prefix
	for a := netip.MustParseAddr("10.8.0.1"); len(vips) < 1024; a = a.Next() {
		vips = append(vips, partition.Hosts(a)...)
	}
	d := NewDeal(vips, partition.Hosts(hop1, hop2))
	var w RouteWatch
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	w.FindUnrouted(time.Unix(1, 0), d, "d1", func(netip.Addr) Traffic { return Traffic{} })
	runtime.ReadMemStats(&after)
	if bytes := after.TotalAlloc - before.TotalAlloc; bytes > 1<<20 {
		t.Errorf("one round allocates %d bytes", bytes)
	}
}

func TestMoreAddressesThanBucketsAreDealtAboutEvenly(t *testing.T) {
	var vips []netip.Prefix
	for a := netip.MustParseAddr("10.8.0.1"); len(vips) < 1024; a = a.Next() {
		vips = append(vips, partition.Hosts(a)...)
	}
	d := NewDeal(vips, partition.Hosts(hop1, hop2))
	owners := d.Groups().Assign(nil, []partition.Member{{Name: "d1", Weight: 1}, {Name: "d2", Weight: 1}}, deal.Buckets, partition.Set{})
	count := 0
	for _, a := range d {
		if owners[a.bucket] == "d1" {
			count++
		}
	}
	if count < len(d)*45/100 || count > len(d)*55/100 {
		t.Errorf("d1 has %d of %d addresses", count, len(d))
	}
	if hops := d[len(vips):]; owners[hops[0].bucket] == owners[hops[1].bucket] {
		t.Error("one director has both next hops")
	}
}
