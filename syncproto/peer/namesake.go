package peer

import (
	"fmt"
	"net/netip"
	"time"
)

const (
	// clashFor is how long status warns after two nodes used one name.
	clashFor = time.Minute
	// namesakeFor is how long a namesake counts as running after its last heartbeat.
	namesakeFor = 2 * silentAfter
)

// clash handles a message with this node's name from another sender. That is a
// namesake, or a replay of an earlier run of this node.
//
// Only a heartbeat made after this run began shows a namesake, so a replay cannot take a
// director out of service. Namesakes follow each other's clocks, as peers do, so that
// each sees the other whatever their wall clocks say.
func (s *Session) clash(h *head, from netip.AddrPort, c *cursor) {
	s.drops.count(DropNameClash)
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if now.Sub(s.clashAt) > clashFor {
		s.log.Warn("another node has our name; give each its own with sync.node", "node", s.cfg.Node, "addr", from)
	}
	s.clashAt, s.clashAddr = now, from
	if h.typ != typeHeartbeat {
		return
	}
	if _, err := s.heartbeat.parse(c); err == nil && s.heartbeat.clock > s.incarnation {
		s.cfg.Clock.Observe(s.heartbeat.clock)
		s.namesakeAt = now
	}
}

// HasSeenOwnName reports whether a message with this node's name came lately, replays included.
func (s *Session) HasSeenOwnName() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Since(s.clashAt) < clashFor
}

// NameConflict describes another running node with this node's name, or is empty. The two
// ignore each other's records, so neither holds the cluster's state.
func (s *Session) NameConflict() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.namesakeAt) >= namesakeFor {
		return ""
	}
	return s.clashTextLocked()
}

func (s *Session) clashTextLocked() string {
	return fmt.Sprintf("another node, at %v, has our name %q: neither hears the other; give each its own with sync.node", s.clashAddr, s.cfg.Node)
}

// renamedLocked reports whether p is silent because it restarted under another name.
func (s *Session) renamedLocked(p *peerState, now time.Time) bool {
	if p.up(now) {
		return false
	}
	for _, q := range s.peers {
		if q.addr == p.addr && q.up(now) && q.incarnation > p.incarnation {
			return true
		}
	}
	return false
}
