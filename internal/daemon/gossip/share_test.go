package gossip

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"testing"

	"github.com/hashicorp/memberlist"
)

func TestMembersOfOtherSharesAreIgnored(t *testing.T) {
	var network memberlist.MockNetwork
	open := func(name string, share int) *Node {
		g := newOfflineNode()
		g.name, g.ownMeta = name, metadata{HeartbeatPort: 7947, ShareID: share}
		c := memberlist.DefaultLANConfig()
		c.Name, c.Transport, c.LogOutput = name, network.NewTransport(name), io.Discard
		// The mock's datagrams block, and the joins below need none.
		c.GossipInterval, c.ProbeInterval, c.PushPullInterval = 0, 0, 0
		g.setDelegates(c)
		var err error
		if g.list, err = memberlist.Create(c); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = g.list.Shutdown() })
		return g
	}
	g := open("d1", 2)
	checkMembers := func(want ...string) {
		t.Helper()
		for _, ev := range g.takeQueuedEvents() {
			g.handleEvent(t.Context(), ev)
		}
		if got := slices.Sorted(maps.Keys(g.Members())); !slices.Equal(got, want) {
			t.Errorf("members %q, want %q", got, want)
		}
	}
	same := open("same", 2)
	for _, peer := range []*Node{same, open("other", 1), open("released", 0)} {
		if _, err := g.list.Join([]string{peer.list.LocalNode().Address()}); err != nil {
			t.Fatal(err)
		}
	}
	checkMembers("released", "same")

	restarted := *same.list.LocalNode()
	restarted.Meta = fmt.Append(nil, `{"port":7947,"share":1}`)
	if g.NotifyAlive(&restarted) == nil {
		t.Error("a member that came back with another share is accepted")
	}
	checkMembers("released")
}
