package settings

import (
	"net/netip"
	"strings"
	"testing"
)

func TestSourceIsTheOwnAddressAmongSeveral(t *testing.T) {
	for value, want := range map[string]string{
		`""`:                             "invalid IP",
		`[]`:                             "invalid IP",
		`"192.0.2.7"`:                    "192.0.2.7",
		`"127.0.0.0/24"`:                 "127.0.0.1",
		`["192.0.2.7", " 127.0.0.1 "]`:   "127.0.0.1",
		`["198.51.100.7", "192.0.2.77"]`: "this machine has no address in 198.51.100.7, 192.0.2.77",
		`["192.0.2.7", "::1"]`:           "in one address family",
		`["192.0.2.7", ""]`:              "use an address, a network",
		`"192.0.2.0/33"`:                 "use an address, a network",
	} {
		f, err := Parse("c.toml", []byte("check.c = { connect = {}, source = "+value+" }\nservice = [{ mark = 1, servers = '192.0.2.1:80', check = 'c' }]"))
		if err != nil {
			t.Fatal(err)
		}
		var report Report
		var got string
		if s, err := f.Build(t.Context(), nil, &report); err != nil {
			got = err.Error()
		} else {
			got = s.Probes[0].Check.Source.String() + strings.Join(report.Remarks(), "\n")
		}
		if !strings.Contains(got, want) {
			t.Errorf("source = %s: got %q, want %q", value, got, want)
		}
	}
}

func TestVirtualAddressIsTheLastChoiceAsASource(t *testing.T) {
	p := netip.MustParsePrefix
	network, own := []netip.Prefix{p("10.9.0.0/24")}, []netip.Prefix{p("127.0.0.1/8"), p("10.9.0.100/32"), p("10.9.0.2/24"), p("10.9.0.3/24")}
	for count, want := range map[int]string{1: "invalid IP", 2: "10.9.0.100", 4: "10.9.0.2"} {
		if got, _ := pickSource(network, own[:count]); got.String() != want {
			t.Errorf("of %v it takes %v, want %s", own[:count], got, want)
		}
	}
}
