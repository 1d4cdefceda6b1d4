package peer

import (
	"testing"
	"time"

	"saru/conntable"
	"saru/internal/seal"
	"saru/syncproto/peer/peertest"
)

// Who is synced leaves a peer that restarts its table, if that promises to tell
// what is new in it. Nodes that know no such promise are pulled from.
func TestWhoIsPulledFrom(t *testing.T) {
	for _, c := range []struct {
		name    string
		synced  bool     // this node
		flags   []uint16 // of the peer's heartbeats, the first one first
		highest uint64   // datagrams that it sent before the first one
		want    bool
		missing uint64
	}{
		{"it promises", true, []uint16{flagAnnounces}, 0, false, 0},
		{"and keeps it", true, []uint16{flagAnnounces, flagAnnounces | flagSynced, flagSynced}, 0, false, 0},
		{"and has sent some", true, []uint16{flagAnnounces}, 3, false, 3},
		{"it sent more than it can send again", true, []uint16{flagAnnounces}, 9000, true, 9000},
		{"it does not keep it", true, []uint16{flagAnnounces, 0}, 0, true, 0},
		{"it does not promise", true, []uint16{0}, 3, true, 0},
		{"it was synced before it was heard", true, []uint16{flagAnnounces | flagSynced}, 3, true, 0},
		{"this node is not synced", false, []uint16{flagAnnounces}, 3, true, 0},
	} {
		s, _ := session(t, keys(t, keyA), "d1", peertest.New(1).Node(1))
		s.SetSynced(c.synced)
		node := conntable.NodeIDOf("d2")
		for life := range 2 { // the first one, and after a restart
			boot := seal.BootID{byte(life + 1)}
			for _, flags := range c.flags {
				hb := heartbeat{
					incarnation: uint64(life + 1), highest: c.highest, lowest: max(c.highest, 4096) - 4095, clock: 1,
					flags: flags, port: 8849, name: "d2", version: protocolVersion,
				}
				b := hb.append(nil, node)
				s.onHeartbeat(node, boot, from, newCursor(b[headSize:]))
			}
			p := s.peers[node]
			if got := p.status(time.Now()); p.pull.due() != c.want || got.Missing != c.missing {
				t.Errorf("%s, life %d: to be pulled from: %v, want %v; %d datagrams are missing, want %d", c.name, life+1, p.pull.due(), c.want, got.Missing, c.missing)
			}
		}
	}
}
