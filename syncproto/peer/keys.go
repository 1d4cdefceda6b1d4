package peer

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"saru/internal/base/task"
	"saru/internal/seal"
)

// keyCheckTimeout bounds CheckNextKeys. It is long enough for several heartbeats of each peer.
const keyCheckTimeout = 2 * time.Second

// SetKeys replaces the keys for sealing and opening. Peers that have the first of the new keys
// are not disturbed. Streams that began with a removed key end, and their pulls are resumed.
func (s *Session) SetKeys(kr *seal.Keyring) { s.keys.Replace(kr) }

// KeyFingerprints describes the keys in force.
func (s *Session) KeyFingerprints() *seal.Fingerprints { return s.keys.Fingerprints() }

// CheckNextKeys returns an error if SetKeys(next) would cut this node off from a peer that is up.
// It works with peers of all releases, and takes at most two seconds. A peer that does not answer
// over TCP is assumed to have the key that seals in next.
func (s *Session) CheckNextKeys(ctx context.Context, next *seal.Keyring) error {
	if next.OnlyAddsKeysTo(s.keys) {
		return nil
	}
	checking, cancel := context.WithTimeout(ctx, keyCheckTimeout)
	defer cancel()
	var (
		asking sync.WaitGroup
		mu     sync.Mutex
		lost   []string
	)
	for _, t := range s.listPeersThatAreUp() {
		asking.Go(func() {
			if !s.awaitSealingWithOneOf(checking, t, next) || s.refusesSealingKey(checking, t, next) {
				mu.Lock()
				defer mu.Unlock()
				lost = append(lost, t.name)
			}
		})
	}
	asking.Wait()
	if err := ctx.Err(); err != nil {
		return err
	}
	return seal.CutOffError(next, lost)
}

func (s *Session) listPeersThatAreUp() (all []pullTarget) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.peers {
		if p.verified && p.isUp(time.Now()) {
			all = append(all, p.pullTarget())
		}
	}
	return all
}

// awaitSealingWithOneOf reports whether keys open the peer's datagrams. A peer that has just
// changed its key shows that with its next heartbeat, so a negative answer waits until ctx ends.
func (s *Session) awaitSealingWithOneOf(ctx context.Context, t pullTarget, keys *seal.Keyring) bool {
	for !slices.Contains(keys.Fingerprints().Opens, s.opener.SealingKeyOf(t.bootID)) {
		if !task.Pause(ctx, heartbeatInterval/5) {
			// A run that has ended meanwhile cannot be cut off.
			return !slices.ContainsFunc(s.listPeersThatAreUp(), func(up pullTarget) bool { return up.bootID == t.bootID })
		}
	}
	return true
}

// refusesSealingKey reports whether the peer lacks the key that seals in keys. Such a peer closes
// a stream at its hello. The request is one that costs little, and leaves no error in the peer's
// counters.
func (s *Session) refusesSealingKey(ctx context.Context, t pullTarget, keys *seal.Keyring) bool {
	if keys.Fingerprints().Seals == s.keys.Fingerprints().Seals {
		return false
	}
	// The session's keyring knows which format the peers open.
	trial := s.keys.Clone()
	trial.Replace(keys)
	_, err := s.requestServiceList(ctx, t, trial)
	return errors.Is(err, io.EOF)
}
