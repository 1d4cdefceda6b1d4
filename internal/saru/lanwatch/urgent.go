package lanwatch

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
)

// Under a short lease the rounds are too far apart to tell a dead peer from a dead link. The
// engine then asks for a request with each heartbeat. Such a request repeats the round's
// question, with the heartbeat's number appended.

// AskNow sends a request to all nodes at once. Listener.Pinged gets n with each reply. AskNow
// never blocks.
func (p *Pinger) AskNow(n uint64) {
	select {
	case p.urgent <- n:
	default: // the socket is stuck, so no reply would be in time
	}
}

// sendUrgent serves AskNow until ctx ends.
func (p *Pinger) sendUrgent(ctx context.Context) error {
	for {
		select {
		case n := <-p.urgent:
			if err := p.send(binary.BigEndian.AppendUint64(nil, n)); err != nil {
				return err
			}
		case <-ctx.Done():
			return nil
		}
	}
}

// send sends the newest question and a suffix to all nodes.
func (p *Pinger) send(suffix []byte) error {
	p.mu.Lock()
	q, conn, nodes := p.asked[0], p.conn, p.nodes
	p.mu.Unlock()
	m := icmp.Message{Type: ipv4.ICMPTypeEcho, Body: &icmp.Echo{ID: pingID(), Seq: int(q.seq), Data: append(q.token[:], suffix...)}}
	b, err := m.Marshal(nil)
	if err != nil {
		return fmt.Errorf("ping: %w", err)
	}
	for _, n := range nodes {
		// A node that cannot be reached does not answer; that is all we ask.
		_, _ = conn.WriteTo(b, &net.IPAddr{IP: n.AsSlice()})
	}
	return nil
}

// cutNumber splits the reply to an urgent request into a round's reply and the number. It
// returns any other message whole, and 0.
func cutNumber(m []byte) ([]byte, uint64) {
	const round = icmpHeaderSize + len(echoRound{}.token)
	if len(m) != round+8 {
		return m, 0
	}
	return m[:round], binary.BigEndian.Uint64(m[round:])
}
