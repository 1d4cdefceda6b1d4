package lease

import (
	"fmt"
	"testing"

	"saru/test/lib/need"
	"saru/test/lib/sarulab"
)

// Heartbeats alone are enough to serve all clients. The directors name the missing gossip.
func TestClientsAreServedWithoutGossip(t *testing.T) {
	for _, c := range []struct {
		mode       string
		isFirewall bool
	}{{"forward", true}, {"forward", false}, {"flood", true}, {"single", true}} {
		t.Run(c.mode, func(t *testing.T) {
			if c.mode != "forward" || !c.isFirewall {
				need.LongCase(t)
			}
			t.Parallel()
			s := sarulab.NewProbedCluster(t, sarulab.ProbedOptions{ShareKeys: fmt.Sprintf("mode = %q", c.mode)})
			d1, d2 := s.Nodes[0], s.Nodes[1]
			if c.isFirewall {
				s.RunIn(d1.NS, "nft add table ip operator { chain in { type filter hook input priority 0 ; th dport 7946 drop ; } ; "+
					"chain out { type filter hook output priority 0 ; th dport 7946 drop ; } ; }")
			} else {
				s.EditConfig("join = ", "# join = ")
			}
			if c.mode == "single" {
				s.StartEach()
			} else {
				s.Start()
			}
			s.Eventually("all clients are served", s.FindUnservedClient)
			d1.AwaitLANFault("gossip", "d2", "7946")
			d2.AwaitLANFault("gossip", "d1", "7946")
			s.Eventually("all clients are still served", s.FindUnservedClient)
			if c.isFirewall {
				s.RunIn(d1.NS, "nft delete table ip operator")
				d1.AwaitLANFault()
				d2.AwaitLANFault()
			}
		})
	}
}
