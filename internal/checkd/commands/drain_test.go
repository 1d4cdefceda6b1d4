package commands

import (
	"testing"

	"saru/internal/checkd/api"
)

// A checkd that restarts leaves its director's connections open.
func TestDrainWaitsForADirectorThatFallsSilentWithConnections(t *testing.T) {
	users := peersStillUsingServers{}
	for _, step := range []struct {
		peer api.PeerConnections
		busy int
	}{
		{api.PeerConnections{Node: "b", Connections: 3}, 1},
		{api.PeerConnections{Node: "192.0.2.2", NoReportReason: "its checkd does not answer"}, 1},
		{api.PeerConnections{Node: "b"}, 0},
	} {
		if busy, _ := users.update(&api.ServerExplanation{Peers: []api.PeerConnections{step.peer}}); len(busy) != step.busy {
			t.Errorf("after %+v the busy directors are %q", step.peer, busy)
		}
	}
}
