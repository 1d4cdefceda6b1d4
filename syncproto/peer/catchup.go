package peer

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// catchUpSilenceLimit is how long a peer must be silent for CatchUp to fail. It exceeds peerTimeout,
// which a lossy link sometimes reaches.
const catchUpSilenceLimit = 2 * peerTimeout

// ErrUnknownPeer is returned if no peer has the given name.
var ErrUnknownPeer = errors.New("no such peer is heard")

var (
	errPeerRestarted = errors.New("it restarted meanwhile")
	errPeerSilent    = errors.New("it is silent")
)

// A catchUp is one call of CatchUp or WaitDelivered, which waits until this node has all of a
// peer's records, or the peer has all of ours.
type catchUp struct {
	peer *peerState
	// questionID is the number that our heartbeats ask the peer to echo. The peer's heartbeat
	// that echoes it or a later one was made after the call, and sets highestSeq.
	questionID uint64
	// waitsForPeerToReceive is set for WaitDelivered, which waits until the peer has our records.
	waitsForPeerToReceive bool
	isAnswered            bool
	highestSeq            uint64
	done                  chan error
}

// CatchUp waits until every record that the named peer sent before the call is
// delivered here, lost ones included. Our heartbeats ask for the peer's highest
// sequence number until it answers. CatchUp fails once the peer has been silent for 3 s.
func (s *Session) CatchUp(ctx context.Context, name string) error {
	if err := s.waitForCatchUp(ctx, name, false); err != nil {
		return fmt.Errorf("catch up with %q: %w", name, err)
	}
	return nil
}

// WaitDelivered waits until every record sent before the call is delivered at the named peer.
// Our heartbeats carry a new question ID, which the peer echoes only once it has those
// records.
func (s *Session) WaitDelivered(ctx context.Context, name string) error {
	if err := s.waitForCatchUp(ctx, name, true); err != nil {
		return fmt.Errorf("have %q catch up: %w", name, err)
	}
	return nil
}

func (s *Session) waitForCatchUp(ctx context.Context, name string, outbound bool) error {
	s.mu.Lock()
	var c *catchUp
	for _, p := range s.peers {
		if p.name == name {
			s.lastQuestionID++
			c = &catchUp{peer: p, waitsForPeerToReceive: outbound, questionID: s.lastQuestionID, done: make(chan error, 1)}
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

// noteAnswersLocked looks in p's heartbeat for the echo of one of our question IDs. An echo
// proves that the heartbeat is no replay, and lets the calls of CatchUp and WaitDelivered that
// wait for it go on.
func (s *Session) noteAnswersLocked(p *peerState, hb *heartbeat) {
	var answered uint64
	for _, a := range hb.answers {
		if a.node == s.ownID && a.questionID > s.questionIDBase && a.questionID <= s.lastQuestionID {
			answered, p.verified = a.questionID, true
		}
	}
	for c := range s.catchUps {
		if c.peer == p && !c.isAnswered && c.questionID <= answered {
			c.isAnswered, c.highestSeq = true, hb.highestSeq
		}
	}
	s.finishCatchUpsLocked(p)
}

// nextQuestionLocked returns the question ID that our next heartbeat asks the peers to echo,
// or 0 if none is needed. One is needed while a catch-up waits, or while this node is not
// synced and a live peer is unverified.
func (s *Session) nextQuestionLocked(now time.Time) uint64 {
	for c := range s.catchUps {
		if !c.isAnswered {
			return s.lastQuestionID
		}
	}
	for _, p := range s.peers {
		if !p.verified && !s.synced.Load() && p.isUp(now) {
			return s.lastQuestionID
		}
	}
	return 0
}

// takeAnswersLocked returns the peers' question IDs that our next heartbeat echoes, and
// forgets them. An ID is echoed once the records that its peer sent before it are delivered
// here. Until then the peer repeats it.
func (s *Session) takeAnswersLocked() (out []questionAnswer) {
	for _, p := range s.peers {
		if p.pendingQuestionID != 0 && len(out) < maxAnswersPerHeartbeat && p.pull.isIdle() && p.gaps.hasAllUpTo(p.seqAtQuestion) {
			out = append(out, questionAnswer{p.node, p.pendingQuestionID})
			p.pendingQuestionID = 0
		}
	}
	return out
}

// finishCatchUpsLocked wakes the calls of CatchUp and WaitDelivered that have nothing more to
// wait for from p. All datagrams marked as received from p must have been delivered.
func (s *Session) finishCatchUpsLocked(p *peerState) {
	for c := range s.catchUps {
		if c.peer == p && c.isAnswered && c.waitsForPeerToReceive {
			c.finish(nil)
			continue
		}
		if c.peer == p && c.isAnswered && p.pull.isIdle() && p.gaps.hasAllUpTo(c.highestSeq) {
			c.finish(nil)
		}
	}
}

// failCatchUpsLocked makes the calls of CatchUp and WaitDelivered that wait for p fail,
// because p has restarted or is being forgotten.
func (s *Session) failCatchUpsLocked(p *peerState) {
	for c := range s.catchUps {
		if c.peer == p {
			c.finish(errPeerRestarted)
		}
	}
}

// failCatchUpsWithSilentPeers ends the calls of CatchUp that nobody would answer, because clients
// may be waiting for the move behind them. WaitDelivered goes on: this node still serves meanwhile.
func (s *Session) failCatchUpsWithSilentPeers(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.catchUps {
		// A peer without heartbeats is not gone while it still serves our pull.
		isGone := now.Sub(c.peer.lastHeardAt) >= catchUpSilenceLimit && !c.peer.pull.isRunning()
		if isGone && !c.waitsForPeerToReceive {
			c.finish(errPeerSilent)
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
