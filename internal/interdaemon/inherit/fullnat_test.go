package inherit

import (
	"net/netip"
	"testing"
)

func TestSourceOfFullNATIsKnownOnlyOnOneInterface(t *testing.T) {
	shares := FullNAT{
		{"10.1.0.0/24", "fe80::1", "10.9.0.100/24", "10.9.0.101", "2001:db8::1"},
		{"10.8.0.100", "192.168.6.1 dev auto", "2001:db8::2"},
	}
	for vip, want := range map[string]string{
		"10.9.0.100": "10.9.0.100", "10.9.0.101": "10.9.0.100", "2001:db8::1": "2001:db8::1", "2001:db8::2": "2001:db8::2",
		"10.8.0.100": "invalid IP", "10.7.0.1": "invalid IP",
	} {
		if got := shares.FindSource(netip.MustParseAddr(vip)); got.String() != want {
			t.Errorf("the source for %s is %v, want %s", vip, got, want)
		}
	}
}
