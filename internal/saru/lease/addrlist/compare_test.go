package addrlist

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"saru/internal/saru/fault"
)

func listSince(second int64, vips ...string) List {
	l := List{Since: time.Unix(second, 0)}
	for _, v := range vips {
		l.VIPs = append(l.VIPs, netip.MustParsePrefix(v))
	}
	return l
}

func TestCompare(t *testing.T) {
	const a, b, c, network = "10.0.0.1/32", "10.0.0.2/32", "10.0.1.1/32", "10.0.0.0/24"
	const older, newer = 1, 3
	own := listSince(2, a, b)
	for name, c := range map[string]struct {
		other                  Director
		differsFor             time.Duration
		givesWay, failsClients bool
		shown                  string
	}{
		"this director has added one":    {Director{List: listSince(older, a)}, time.Hour, false, false, ""},
		"the other is adding one":        {Director{List: listSince(newer, a, b, c)}, time.Minute, false, false, "lacks 10.0.1.1"},
		"this director was forgotten":    {Director{List: listSince(newer, a, b, c)}, time.Hour, false, true, "lacks 10.0.1.1"},
		"this director has lost one":     {Director{List: listSince(older, a, b, c)}, time.Minute, false, true, "lacks 10.0.1.1"},
		"both are being reloaded":        {Director{List: listSince(older, a, b, c)}, time.Second, false, false, ""},
		"a network was narrowed":         {Director{List: listSince(older, network)}, time.Minute, false, true, "lacks 10.0.0.0/24"},
		"this list is mistyped":          {Director{List: listSince(older, c)}, time.Minute, true, false, "none of the addresses of d2"},
		"this list was just mistyped":    {Director{List: listSince(older, c)}, 0, true, false, ""},
		"the other list is mistyped":     {Director{List: listSince(newer, c), GivesWay: true}, time.Hour, false, false, ""},
		"restart beside a mistyped list": {Director{List: listSince(older, c), GivesWay: true}, time.Hour, false, false, ""},
		"moved from another share here":  {Director{List: listSince(older, a), ListByOtherShare: map[int]List{2: listSince(older, b)}}, time.Minute, true, false, "10.0.0.2 is still in share 2 on d2"},
		"moved to another share there":   {Director{List: listSince(newer, a), ListByOtherShare: map[int]List{2: listSince(newer, b)}}, time.Minute, false, false, ""},
	} {
		f := Compare("d1", own, map[string]Director{"d2": c.other}, c.differsFor)
		isShown := f.IsActive() && !f.IsHiddenFromStatus
		if (f.JoinRule != fault.JoinAlways) != c.givesWay || f.Degrades() != (c.givesWay && isShown) ||
			f.FailsClients != c.failsClients || isShown != (c.shown != "") || !strings.Contains(f.Message, c.shown) {
			t.Errorf("%s: %+v", name, f)
		}
	}
}
