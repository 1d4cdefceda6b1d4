package lan

import (
	"fmt"
	"os"
	"slices"
	"testing"
)

// saru 0.3.0 left this file when it was killed. It sets the sysctls for each interface.
func TestReleasedStateOf030(t *testing.T) {
	text, err := os.ReadFile("testdata/released/0.3.0/saru.lan.json")
	if err != nil {
		t.Fatal(err)
	}
	s, err := parseState(text)
	if err != nil {
		t.Fatal(err)
	}
	got := []string{fmt.Sprint(s.Local)}
	for key, c := range s.Sysctls {
		got = append(got, key[len("net/ipv4/conf/"):]+" "+c.Old+" "+c.New)
	}
	slices.Sort(got)
	want := []string{
		"[10.9.0.100/32 10.9.7.0/24 192.168.6.100/32]",
		"eth0/arp_announce 0 2", "eth0/arp_ignore 0 3", "eth0/rp_filter 1 2", "eth1/arp_announce 0 2", "eth1/arp_ignore 0 3",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
