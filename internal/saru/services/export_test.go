package services

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"saru/internal/saru/settings"
)

// This file serves follower_engine_test.go, which is outside the package because the engine
// imports it.

// NewTestFollower returns a Follower whose gossip is the function wantOther.
func NewTestFollower(current *atomic.Pointer[settings.Share], p Protocol, read func() ([]Virtual, error), wantOther func(shape string) []string, k Kernel) *Follower {
	s := current.Load()
	return &Follower{
		current: current, active: derivation{nil, s, s.Shape()}, protocol: p, kernel: k, log: slog.New(slog.DiscardHandler),
		read: read, announceShape: func(string) {}, directorsNotWanting: wantOther,
	}
}

func (r *Follower) Reconcile(ctx context.Context) error { return r.reconcile(ctx) }

func (r *Follower) DesiredSettings() *settings.Share { return r.desired.settings }

func (r *Follower) RetryNow() { r.changeFailure.retryAt = time.Now() }
