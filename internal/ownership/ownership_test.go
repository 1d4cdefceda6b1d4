package ownership

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"saru/conntable"
	"saru/partition"
)

var (
	vip   = netip.MustParseAddrPort("10.9.0.100:80")
	other = netip.MustParseAddrPort("10.9.0.101:80")
	plan  = partition.Plan{
		VIPs: partition.Hosts(vip.Addr()), Buckets: 256, Seed: 7,
		Default: partition.Division{Sense: partition.SrcPort},
		Services: []partition.Service{{
			Proto: partition.TCP, VIP: netip.PrefixFrom(vip.Addr(), 32), Port: 443,
			Division: partition.Division{Sense: partition.SrcAddr, Bits4: 24},
		}},
	}
)

func conn(client string, virtual netip.AddrPort, template bool) *conntable.Key {
	return &conntable.Key{Client: netip.MustParseAddrPort(client), Virtual: virtual, Protocol: partition.TCP, Template: template}
}

func bucketOf(t *testing.T, k *conntable.Key) int {
	t.Helper()
	d, err := partition.NewDivider(plan)
	if err != nil {
		t.Fatal(err)
	}
	return d.Decide(&partition.Packet{Src: k.Client.Addr(), Dst: k.Virtual.Addr(), Proto: k.Protocol, SrcPort: k.Client.Port(), DstPort: k.Virtual.Port()}).Bucket
}

// overJSON is t as the other daemon gets it.
func overJSON(t *testing.T, told *Report) *Report {
	t.Helper()
	b, err := json.Marshal(told)
	if err != nil {
		t.Fatal(err)
	}
	var out Report
	if err := json.Unmarshal(b, &out); err != nil {
		t.Fatal(err)
	}
	return &out
}

func TestFeed(t *testing.T) {
	k := conn("10.1.2.3:4567", vip, false)
	b := bucketOf(t, k)
	mine, theirs := partition.SetOf(b), partition.FullSet(256)
	theirs.Remove(b)
	var f Feed
	now := time.Unix(1_000_000, 0)
	want := func(what string, k *conntable.Key, whose Owner) {
		t.Helper()
		if got, _ := f.OwnerOf(now, k); got != whose {
			t.Errorf("%s: %v, want %v", what, got, whose)
		}
	}
	tell := func(set partition.Set, span time.Duration) {
		t.Helper()
		for end := now.Add(span); now.Before(end); now = now.Add(250 * time.Millisecond) {
			if err := f.Update(now, overJSON(t, NewReport(plan, set))); err != nil {
				t.Fatal(err)
			}
		}
	}
	want("nothing told", k, Unknown)
	came := now
	tell(mine, SettleTime/2)
	want("just told", k, Unknown)
	tell(mine, SettleTime)
	want("for a while", k, Here)
	if _, since := f.OwnerOf(now, k); !since.Equal(came) {
		t.Errorf("since %v, want %v", since, came)
	}
	want("another address", conn("10.1.2.3:4567", other, false), Unknown)
	want("a template that the ports of its connections would divide", conn("10.1.2.3:0", vip, true), Unknown)
	tell(theirs, SettleTime/2)
	want("it went", k, Unknown)
	tell(theirs, SettleTime)
	want("it is gone", k, Elsewhere)
	now = now.Add(MaxReportAge + time.Second)
	want("saru is silent", k, Unknown)
	tell(mine, SettleTime/2)
	want("saru is back", k, Unknown)
	tell(mine, SettleTime)
	want("saru is back for a while", k, Here)
}

// Of several shares each knows its own connections, and no other's; one that is
// not told of any more knows nothing, and begins anew when it is.
func TestSeveralShares(t *testing.T) {
	second := plan
	second.VIPs, second.Services = partition.Hosts(other.Addr()), nil
	// A client of the second share in the first one's inside network.
	first := plan
	first.Inside = &partition.Inside{
		Networks: []netip.Prefix{netip.MustParsePrefix("10.1.0.0/16")},
		Replies:  []partition.Reply{{Proto: partition.TCP, Port: 80, Division: first.Default}},
	}
	a, b := conn("10.1.2.3:4567", vip, false), conn("10.1.2.3:4567", other, false)
	var f Feed
	now := time.Unix(1_000_000, 0)
	tell := func(span time.Duration, others ...Report) {
		t.Helper()
		told := NewReport(first, partition.FullSet(256))
		told.Others = others
		for end := now.Add(span); now.Before(end); now = now.Add(250 * time.Millisecond) {
			if err := f.Update(now, overJSON(t, told)); err != nil {
				t.Fatal(err)
			}
		}
	}
	want := func(what string, ofA, ofB Owner, shares int) {
		t.Helper()
		gotA, _ := f.OwnerOf(now, a)
		gotB, _ := f.OwnerOf(now, b)
		if gotA != ofA || gotB != ofB || f.ShareCount(now) != shares {
			t.Errorf("%s: %v and %v of %d shares, want %v and %v of %d", what, gotA, gotB, f.ShareCount(now), ofA, ofB, shares)
		}
	}
	none := *NewReport(second, partition.Set{})
	tell(2*SettleTime, none)
	want("both are told of", Here, Elsewhere, 2)
	tell(time.Second)
	want("the second does not answer", Here, Unknown, 1)
	tell(SettleTime/2, none)
	want("the second is back", Here, Unknown, 2)
	tell(SettleTime, none)
	want("the second is back for a while", Here, Elsewhere, 2)
}

// A template and its client's connections have one owner.
func TestTemplateHasItsConnectionsOwner(t *testing.T) {
	https := netip.AddrPortFrom(vip.Addr(), 443)
	tmpl := conn("10.1.2.0:0", https, true) // under a netmask of 24 bits
	var f Feed
	now := time.Unix(1_000_000, 0)
	for range 40 {
		if err := f.Update(now, NewReport(plan, partition.SetOf(bucketOf(t, tmpl)))); err != nil {
			t.Fatal(err)
		}
		now = now.Add(250 * time.Millisecond)
	}
	for i := range 20 {
		c := conn(fmt.Sprintf("10.1.2.%d:%d", i+1, 5000+i), https, false)
		if got, _ := f.OwnerOf(now, c); got != Here {
			t.Errorf("%v: %v", c, got)
		}
	}
	if got, _ := f.OwnerOf(now, tmpl); got != Here {
		t.Errorf("the template: %v", got)
	}
}

func TestBadTellings(t *testing.T) {
	for name, told := range map[string]*Report{
		"no plan": {}, "short bitmap": {Plan: plan, Serves: "00"}, "no hex": {Plan: plan, Serves: "zz"},
		"bad plan":        {Plan: partition.Plan{Buckets: 256}, Serves: NewReport(plan, partition.Set{}).Serves},
		"bad other share": {Plan: plan, Serves: NewReport(plan, partition.Set{}).Serves, Others: []Report{{}}},
		"many shares":     {Plan: plan, Serves: NewReport(plan, partition.Set{}).Serves, Others: slices.Repeat([]Report{*NewReport(plan, partition.Set{})}, maxShares)},
	} {
		var f Feed
		if f.Update(time.Unix(1, 0), told) == nil || f.ShareCount(time.Unix(1, 0)) > 0 {
			t.Errorf("%s was taken", name)
		}
	}
}

// Whatever comes out of saru's socket, syncd goes on.
func FuzzTold(f *testing.F) {
	told := NewReport(plan, partition.SetOf(3, 200))
	two := *told
	two.Others = []Report{*told}
	for _, t := range []*Report{told, &two, {}} {
		b, err := json.Marshal(t)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var told Report
		if json.Unmarshal(b, &told) != nil {
			return
		}
		var feed Feed
		now := time.Unix(1_000_000, 0)
		err := feed.Update(now, &told)
		if again := feed.Update(now.Add(time.Second), &told); (err == nil) != (again == nil) {
			t.Errorf("%s: %v, and then %v", b, err, again)
		}
		for _, k := range []*conntable.Key{conn("10.1.2.3:4567", vip, false), conn("10.1.2.0:0", vip, true)} {
			if whose, _ := feed.OwnerOf(now.Add(time.Second), k); err != nil && whose != Unknown {
				t.Errorf("%s is refused, and believed: %v", b, whose)
			}
		}
	})
}
