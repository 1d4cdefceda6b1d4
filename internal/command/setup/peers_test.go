package setup

import (
	"strings"
	"testing"
)

func TestIPv6PeersAreLeftOut(t *testing.T) {
	six := formatInstance("B", "2001:db8::100", "unicast_src_ip 2001:db8::2\nunicast_peer {\n2001:db8::3\n}")
	four := formatInstance("A", "10.9.0.110", "unicast_peer {\n10.9.0.3\n}")
	for _, text := range []string{four + six, strings.Replace(six, "eth0", "eth1", 1) + four} {
		if file, _ := convertKeepalived(t, newMachine(fakeDisk{}), Request{Peers: ListFlag{}}, text); !strings.Contains(file, `["10.9.0.2", "10.9.0.3"]`) {
			t.Error(file)
		}
	}
	_, _, err := GenerateFiles(t.Context(), newMachine(fakeDisk{"k": six}), Request{ConvertFrom: "k"}, nil, "/")
	if err == nil || !strings.Contains(err.Error(), "--peers") || !strings.Contains(err.Error(), "IPv4") {
		t.Error(err)
	}
}

func TestLinkLocalPeerIsRefusedAsSuch(t *testing.T) {
	text := formatInstance("A", "10.9.0.110", "unicast_peer {\n169.254.1.3\n}")
	_, _, err := GenerateFiles(t.Context(), newMachine(fakeDisk{"k": text}), Request{ConvertFrom: "k"}, nil, "/")
	if err == nil || !strings.Contains(err.Error(), "link-local") || !strings.Contains(err.Error(), "--peers") {
		t.Error(err)
	}
	if file, _ := convertKeepalived(t, newMachine(fakeDisk{}), Request{Peers: ListFlag{"10.9.0.3"}}, text); !strings.Contains(file, `["10.9.0.2", "10.9.0.3"]`) {
		t.Error(file)
	}
}
