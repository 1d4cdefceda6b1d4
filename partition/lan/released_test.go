package lan

import (
	"fmt"
	"os"
	"slices"
	"testing"
)

// Each release left its file when it was killed. Every address and every sysctl in it must be read.
func TestReleasedState(t *testing.T) {
	const addresses = "[10.9.0.100/32 10.9.7.0/24 192.168.6.100/32]"
	since030 := []string{addresses, "eth0/arp_announce 0 2", "eth0/arp_ignore 0 3", "eth0/rp_filter 1 2", "eth1/arp_announce 0 2", "eth1/arp_ignore 0 3"}
	for version, want := range map[string][]string{
		"0.2.0": {
			addresses, "all/arp_announce 0 2", "all/arp_ignore 0 1",
			"eth0/arp_announce 0 2", "eth0/arp_ignore 0 1", "eth0/rp_filter 1 2", "eth1/arp_announce 0 2", "eth1/arp_ignore 0 1",
		},
		"0.3.0": since030,
		"0.4.0": since030,
		"0.5.0": since030,
		"0.6.0": {addresses, "eth0/arp_announce 0 2", "eth0/arp_ignore 0 3", "eth0/rp_filter 1 2"},
	} {
		text, err := os.ReadFile("testdata/released/" + version + "/saru.lan.json")
		if err != nil {
			t.Fatal(err)
		}
		s, err := parseState(text)
		if err != nil {
			t.Fatalf("%s: %v", version, err)
		}
		got := []string{fmt.Sprint(s.Local)}
		for key, c := range s.Sysctls {
			got = append(got, key[len("net/ipv4/conf/"):]+" "+c.Old+" "+c.New)
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", version, got, want)
		}
	}
}

// Without a state file, only this number identifies the addresses that a crashed 0.4.0 has left.
func TestReleasedAddressMarkIsUnchanged(t *testing.T) {
	if ourRouteProtocol != 201 {
		t.Errorf("the mark is now %d", ourRouteProtocol)
	}
}
