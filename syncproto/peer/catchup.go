package peer

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// ErrUnknownPeer says that no peer of the name is heard.
var ErrUnknownPeer = errors.New("no such peer is heard")

var errRestarted = errors.New("it restarted meanwhile")

// A catchUp waits for one peer's records.
type catchUp struct {
	peer     *peerState
	ask      uint64 // a heartbeat that answers this or a later question sets highest
	back     bool   // the peer catches up with us
	answered bool
	highest  uint64
	done     chan error
}

// CatchUp waits until every record that the named peer sent before the call is
// delivered here, lost ones included. Our heartbeats ask for the peer's highest
// sequence number until it answers.
func (s *Session) CatchUp(ctx context.Context, name string) error {
	if err := s.askAndWait(ctx, name, false); err != nil {
		return fmt.Errorf("catch up with %q: %w", name, err)
	}
	return nil
}

// WaitDelivered waits until every record sent before the call is delivered at the named
// peer. It asks a question, which the peer answers only then.
func (s *Session) WaitDelivered(ctx context.Context, name string) error {
	if err := s.askAndWait(ctx, name, true); err != nil {
		return fmt.Errorf("have %q catch up: %w", name, err)
	}
	return nil
}

func (s *Session) askAndWait(ctx context.Context, name string, back bool) error {
	s.mu.Lock()
	var c *catchUp
	for _, p := range s.peers {
		if p.name == name {
			s.asked++
			c = &catchUp{peer: p, back: back, ask: s.asked, done: make(chan error, 1)}
		}
	}
	if c == nil {
		s.mu.Unlock()
		return ErrUnknownPeer
	}
	s.catchUps[c] = struct{}{}
	s.ask = true
	s.mu.Unlock()
	s.wake()
	var err error
	select {
	case err = <-c.done:
	case <-ctx.Done():
		err = ctx.Err()
	}
	s.mu.Lock()
	delete(s.catchUps, c)
	s.mu.Unlock()
	return err
}

// answeredLocked passes the answers in p's heartbeat to the waiting catch-ups.
func (s *Session) answeredLocked(p *peerState, hb *heartbeat) {
	var answered uint64
	for _, a := range hb.answers {
		if a.node == s.self && a.ask > s.askedOf && a.ask <= s.asked {
			answered, p.proven = a.ask, true
		}
	}
	for c := range s.catchUps {
		if c.peer == p && !c.answered && c.ask <= answered {
			c.answered, c.highest = true, hb.highest
		}
	}
	s.caughtUpLocked(p)
}

// questionLocked returns the question for the next heartbeat, or 0.
func (s *Session) questionLocked(now time.Time) uint64 {
	for c := range s.catchUps {
		if !c.answered {
			return s.asked
		}
	}
	for _, p := range s.peers {
		if !p.proven && !s.synced.Load() && p.up(now) {
			return s.asked
		}
	}
	return 0
}

// answersLocked returns the answers for the next heartbeat. A question is answered
// once the records sent before it are delivered here. Until then the peer repeats
// it.
func (s *Session) answersLocked() (out []answer) {
	for _, p := range s.peers {
		if p.asks != 0 && len(out) < maxAnswers && p.pull.idle() && p.gaps.complete(p.asksOf) {
			out = append(out, answer{p.node, p.asks})
			p.asks = 0
		}
	}
	return out
}

// caughtUpLocked ends the completed catch-ups with p. All datagrams marked as
// received from p must have been delivered.
func (s *Session) caughtUpLocked(p *peerState) {
	for c := range s.catchUps {
		if c.peer == p && c.answered && c.back {
			c.end(nil)
			continue
		}
		if c.peer == p && c.answered && p.pull.idle() && p.gaps.complete(c.highest) {
			c.end(nil)
		}
	}
}

// restartedLocked fails the catch-ups with p, whose run has ended.
func (s *Session) restartedLocked(p *peerState) {
	for c := range s.catchUps {
		if c.peer == p {
			c.end(errRestarted)
		}
	}
}

func (c *catchUp) end(err error) {
	select {
	case c.done <- err:
	default: // it has ended
	}
}
