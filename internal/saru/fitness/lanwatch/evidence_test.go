package lanwatch

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"saru/internal/saru/host/arp"
	"saru/membership"
	"saru/partition/lan"
)

func TestEvidenceOfSighting(t *testing.T) {
	host, near, far := [6]byte{2, 9}, [6]byte{2, 1}, [6]byte{2, 2}
	router, ping, server := netip.MustParseAddr("10.9.0.1"), netip.MustParseAddr("10.9.0.8"), netip.MustParseAddr("10.9.0.21")
	roles := map[netip.Addr]arp.Role{router: arp.Router, ping: arp.PingNode, server: arp.Neighbour, {}: arp.Neighbour}
	peers := []membership.MemberInfo{{MACs: membership.MACs{Clients: near}}, {MACs: membership.MACs{Clients: far}, AreFramesMissing: true}}
	for _, c := range []struct {
		name string
		seen lan.Sighting
		want membership.LANEvidence
	}{
		{"a director's probe", lan.Sighting{MAC: near, IsForVIP: true}, membership.HearsNobody},
		{"a real server", lan.Sighting{MAC: host, Addr: server}, membership.HearsNeighbours},
		{"a ping node", lan.Sighting{MAC: host, Addr: ping}, membership.HearsPingNodes},
		{"the router", lan.Sighting{MAC: host, Addr: router}, membership.HearsClients},
		{"a client's packet", lan.Sighting{MAC: host, IsForVIP: true}, membership.HearsClients},
		{"the missing director", lan.Sighting{MAC: far}, membership.HearsAllDirectors},
	} {
		tally := evidenceTally{roleOf: func(a netip.Addr) arp.Role { return roles[a] }}
		tally.setDirectors([][6]byte{near, far})
		tally.add(0, c.seen)
		if got := tally.findEvidence(sightingLifetime-1, peers); got != c.want {
			t.Errorf("%s is evidence %d, want %d", c.name, got, c.want)
		}
		if got := tally.findEvidence(sightingLifetime, peers); got != membership.HearsNobody {
			t.Errorf("%s is still evidence %d after its lifetime", c.name, got)
		}
	}
}

func TestSplitIsDescribedByBothSidesEvidence(t *testing.T) {
	nobody, clients := membership.LANReport{Evidence: membership.HearsNobody}, membership.LANReport{Evidence: membership.HearsClients}
	cutOff := membership.LANReport{Evidence: membership.HearsNobody, IsCutOff: true}
	for _, c := range []struct {
		own, other membership.LANReport
		want       string
	}{
		{clients, nobody, ""},
		{nobody, clients, ""},
		{clients, cutOff, ""},
		{nobody, cutOff, ""},
		{cutOff, clients, "cut off"},
		{cutOff, nobody, "cut off"},
		{nobody, nobody, "neither side"},
		{clients, clients, "both sides"},
	} {
		f, _ := describeSplit([]membership.MemberInfo{{LAN: c.own}, {Name: "d2", LAN: c.other, IsAcrossSplit: true}}, "eth0")
		if f.IsActive() != (c.want != "") || !strings.Contains(f.Message, c.want) || f.FailsClients != (c.want == "both sides") {
			t.Errorf("%+v beside %+v: %+v, want %q", c.own, c.other, f, c.want)
		}
	}
}

func TestHostListKeepsNewestHosts(t *testing.T) {
	var l hostList
	addr := func(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 9, 0, byte(i)}) }
	for i := range 100 {
		if isNew := l.add(addr(i + 1)); !isNew || l.add(addr(1)) {
			t.Fatalf("after %d hosts the list is %v", i+1, l.all())
		}
	}
	if want := []netip.Addr{addr(1), addr(100), addr(99)}; len(l.all()) != maxClientHosts || !slices.Equal(l.all()[:3], want) {
		t.Errorf("the list is %v", l.all())
	}
}
