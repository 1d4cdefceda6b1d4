package gossip

import (
	"net/netip"
	"testing"

	"github.com/hashicorp/memberlist"

	"saru/test/released"
)

// A member of 0.2.0 sent this metadata, with every field set.
func TestReleasedMemberWithAllFields(t *testing.T) {
	g := gossipAlone()
	node := &memberlist.Node{Name: "d2", Addr: []byte{10, 9, 0, 3}, Port: 7946, Meta: []byte(released.Lines(t, "0.2.0/member")[0])}
	g.handle(t.Context(), memberlist.NodeEvent{Event: memberlist.NodeJoin, Node: node})
	want := Peer{
		Name: "d2", Addr: netip.MustParseAddrPort("10.9.0.3:1"), Role: "x", Weight: 1, State: "x", Version: "x", Wants: "x",
		MAC: "x", InsideMAC: "x", Flooded: Flooded{Window: 1, Bytes: 1}, Probes: "x", Requests: true, Resources: true,
	}
	if got := g.Members()["d2"]; got != want {
		t.Errorf("it is taken for %+v, want %+v", got, want)
	}
}
