package peer

import (
	"fmt"
	"net/netip"
	"time"
)

const (
	// conflictWarningPeriod is how long the status goes on warning after two nodes were seen
	// with one name.
	conflictWarningPeriod = time.Minute
	// nameConflictTimeout is how long another node with our name counts as running after its
	// last heartbeat.
	nameConflictTimeout = 2 * peerTimeout
)

// onMessageWithOwnName handles a message with this node's name from another sender. The sender
// is another node with the same name, or the message is a replay of an earlier run of this
// node.
//
// Only a heartbeat made after this run began proves a conflict, so a replay cannot take a
// director out of service. Nodes with one name follow each other's clocks, as peers do, so
// that each sees the other even if their wall clocks differ.
func (s *Session) onMessageWithOwnName(h *header, from netip.AddrPort, c *reader) {
	s.drops.count(DropNameClash)
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if now.Sub(s.ownNameSeenAt) > conflictWarningPeriod {
		s.log.Warn("another node has our name; give each its own with sync.node", "node", s.cfg.Node, "addr", from)
	}
	s.ownNameSeenAt, s.ownNameSeenFrom = now, from
	if h.typ != typeHeartbeat {
		return
	}
	if _, err := s.receivedHeartbeat.parse(c); err == nil && s.receivedHeartbeat.clock > s.incarnation {
		s.cfg.Clock.Observe(s.receivedHeartbeat.clock)
		s.nameConflictProvenAt = now
	}
}

// HasSeenOwnName reports whether a message with this node's name came in the last minute, even
// if that was a replay.
func (s *Session) HasSeenOwnName() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Since(s.ownNameSeenAt) < conflictWarningPeriod
}

// NameConflict describes another running node with this node's name, or is empty. The two
// ignore each other's records, so neither holds the cluster's state.
func (s *Session) NameConflict() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.nameConflictProvenAt) >= nameConflictTimeout {
		return ""
	}
	return s.nameConflictMessageLocked()
}

func (s *Session) nameConflictMessageLocked() string {
	return fmt.Sprintf("another node, at %v, has our name %q: neither hears the other; give each its own with sync.node", s.ownNameSeenFrom, s.cfg.Node)
}

// wasRenamedLocked reports whether p is silent because it restarted under another name.
func (s *Session) wasRenamedLocked(p *peerState, now time.Time) bool {
	if p.isUp(now) {
		return false
	}
	for _, q := range s.peers {
		if q.addr == p.addr && q.isUp(now) && q.incarnation > p.incarnation {
			return true
		}
	}
	return false
}
