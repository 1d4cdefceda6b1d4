package lanwatch

import (
	"strings"
	"testing"

	"saru/internal/daemon/gossip"
	"saru/membership"
)

func TestOnlyLastingAbsenceFromGossipIsFault(t *testing.T) {
	check := gossipCheck{port: 7948}
	peers := []membership.MemberInfo{{Name: "d3", Heard: true}, {Name: "d2", Heard: true}, {Name: "stopped"}, {Name: "replayed", Heard: true, State: "unreachable"}}
	all := map[string]gossip.Peer{"d2": {}, "d3": {}}
	for range 3 {
		for range missingGossipRoundsForFault {
			if f := check.findFault(peers, nil); f.IsActive() {
				t.Fatalf("a start is a fault: %s", f.Text())
			}
		}
		if f := check.findFault(peers, all); f.IsActive() {
			t.Fatalf("with gossip: %s", f.Text())
		}
	}
	for range missingGossipRoundsForFault {
		check.findFault(peers, nil)
	}
	if f := check.findFault(peers, nil); !strings.Contains(f.Message, "of d2, d3 arrive") || !strings.Contains(f.Remedy, "7948") {
		t.Errorf("without gossip: %q", f.Text())
	}
	if f := check.findFault(peers, all); f.IsActive() {
		t.Errorf("after the repair: %s", f.Text())
	}
}
