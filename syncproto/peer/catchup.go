package peer

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// ErrUnknownPeer is returned if no peer has the given name.
var ErrUnknownPeer = errors.New("no such peer is heard")

var errRestarted = errors.New("it restarted meanwhile")

// A catchUp is one waiting call of CatchUp or WaitDelivered.
type catchUp struct {
	peer *peerState
	// question is the ID of the call's question. A heartbeat that answers this question or a
	// later one sets highestSeq.
	question uint64
	// outbound is set for WaitDelivered, which waits until the peer has our records.
	outbound   bool
	answered   bool
	highestSeq uint64
	done       chan error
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

func (s *Session) askAndWait(ctx context.Context, name string, outbound bool) error {
	s.mu.Lock()
	var c *catchUp
	for _, p := range s.peers {
		if p.name == name {
			s.lastQuestion++
			c = &catchUp{peer: p, outbound: outbound, question: s.lastQuestion, done: make(chan error, 1)}
		}
	}
	if c == nil {
		s.mu.Unlock()
		return ErrUnknownPeer
	}
	s.catchUps[c] = struct{}{}
	s.wantPeerHeartbeats = true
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

// noteAnswersLocked passes the answers in p's heartbeat to the waiting catch-ups.
func (s *Session) noteAnswersLocked(p *peerState, hb *heartbeat) {
	var answered uint64
	for _, a := range hb.answers {
		if a.node == s.self && a.question > s.questionBase && a.question <= s.lastQuestion {
			answered, p.verified = a.question, true
		}
	}
	for c := range s.catchUps {
		if c.peer == p && !c.answered && c.question <= answered {
			c.answered, c.highestSeq = true, hb.highestSeq
		}
	}
	s.finishCatchUpsLocked(p)
}

// nextQuestionLocked returns the question for the next heartbeat, or 0.
func (s *Session) nextQuestionLocked(now time.Time) uint64 {
	for c := range s.catchUps {
		if !c.answered {
			return s.lastQuestion
		}
	}
	for _, p := range s.peers {
		if !p.verified && !s.synced.Load() && p.isUp(now) {
			return s.lastQuestion
		}
	}
	return 0
}

// takeAnswersLocked returns the answers for the next heartbeat. A question is answered
// once the records sent before it are delivered here. Until then the peer repeats
// it.
func (s *Session) takeAnswersLocked() (out []answer) {
	for _, p := range s.peers {
		if p.pendingQuestion != 0 && len(out) < maxAnswers && p.pull.isIdle() && p.gaps.hasAllUpTo(p.questionSeq) {
			out = append(out, answer{p.node, p.pendingQuestion})
			p.pendingQuestion = 0
		}
	}
	return out
}

// finishCatchUpsLocked ends the completed catch-ups with p. All datagrams marked as
// received from p must have been delivered.
func (s *Session) finishCatchUpsLocked(p *peerState) {
	for c := range s.catchUps {
		if c.peer == p && c.answered && c.outbound {
			c.finish(nil)
			continue
		}
		if c.peer == p && c.answered && p.pull.isIdle() && p.gaps.hasAllUpTo(c.highestSeq) {
			c.finish(nil)
		}
	}
}

// failCatchUpsLocked fails the catch-ups with p, whose run has ended.
func (s *Session) failCatchUpsLocked(p *peerState) {
	for c := range s.catchUps {
		if c.peer == p {
			c.finish(errRestarted)
		}
	}
}

func (c *catchUp) finish(err error) {
	select {
	case c.done <- err:
	// The catch-up has already ended.
	default:
	}
}
