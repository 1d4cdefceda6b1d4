package health

import (
	"net/netip"
	"strings"
	"testing"
)

// The error goes to the log and to 'checkd status'.
func TestErrorForInvalidHTTPPathDoesNotQuoteIt(t *testing.T) {
	for _, path := range []string{"health?token=secret", "http://u:secret@host:port/", "http:///secret", "/secret\n"} {
		if err := (&HTTP{Path: path}).Validate(); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: %v", path, err)
		}
	}
}

// Directors of 0.6.0 do not tell verify = false from a missing key.
func TestVerifyFalseKeepsTheCheckID(t *testing.T) {
	identify := func(settings TLS) TargetCheckID {
		p, err := (&Check{Kind: "https", Protocol: &HTTP{TLS: &settings}}).ForTarget(netip.MustParseAddrPort("10.0.0.1:443"), ServiceID{})
		if err != nil {
			t.Fatal(err)
		}
		return p.ID
	}
	for _, name := range []string{"", "www.test"} {
		id := identify(TLS{Name: name})
		if identify(TLS{Name: name, Verify: new(false)}) != id || identify(TLS{Name: name, Verify: new(true)}) == id {
			t.Errorf("server_name = %q: only verify = true may change the ID", name)
		}
	}
}
