package chaos

import (
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"saru/test/lab"
)

func TestAddressesWithoutServiceAreNamedAsIntended(t *testing.T) {
	s := &site{config: Config{Variant: Guest, HasGroup: true}, lab: new(lab.Lab)}
	text := s.setAddresses("[share]\n[control]\n", true)
	line := regexp.MustCompile(`unmatched = .*`).FindString(text)
	for _, addr := range []netip.Addr{secondVIP, groupVIP} {
		if !strings.Contains(line, `"`+addr.String()+`"`) {
			t.Errorf("%v would keep the cluster degraded:\n%s", addr, text)
		}
	}
}
