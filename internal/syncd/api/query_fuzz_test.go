package api

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"saru/conntable"
	"saru/test/fixture/syncdtest"
)

const established = 1

// The queries of GET /conns and GET /trace.
func FuzzQueries(f *testing.F) {
	f.Add("proto=tcp&client=10.0.0.1&virtual=10.9.0.100:80&dest=10.0.0.0/8&state=established&owner=owned")
	f.Add("proto=17&client=2001:db8::1&owner=foreign&path=captured,injected&limit=5")
	f.Fuzz(func(t *testing.T, query string) {
		v, err := url.ParseQuery(query)
		if err != nil {
			return
		}
		if pick, err := ParseQuery(v); err == nil {
			r := conntable.Record{Connection: syncdtest.TCP(1, established, time.Minute)}
			if pick.Matches(&r, 1) && v.Get("proto") != "" && !strings.EqualFold(v.Get("proto"), "tcp") && strings.TrimLeft(v.Get("proto"), "0") != "6" {
				t.Errorf("%q picks %+v", query, r)
			}
		}
		if some, err := ParseTracePaths(v); err == nil && len(some) > len(v.Get("path")) {
			t.Errorf("%q names %d paths", query, len(some))
		}
		_, _ = ParseLimit(v.Get("limit"))
	})
}
