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

// NewTestFollower returns a DivisionUpdater whose gossip is the function wantOther.
func NewTestFollower(current *atomic.Pointer[settings.Share], p PlanChangeProtocol, read func() ([]VirtualService, error), wantOther func(shape string) []string, k PlanLoader) *DivisionUpdater {
	s := current.Load()
	return &DivisionUpdater{
		currentSettings: current, activeDivision: newDerivedDivision(nil, s), protocol: p, planLoader: k, log: slog.New(slog.DiscardHandler),
		readServices: read, announceWantedShape: func(string) {}, directorsNotWantingShape: wantOther,
	}
}

func (r *DivisionUpdater) Reconcile(ctx context.Context) error { return r.reconcile(ctx) }

func (r *DivisionUpdater) DesiredSettings() *settings.Share { return r.desiredDivision.settings }

func (r *DivisionUpdater) RetryNow() { r.changeFailure.retryAt = time.Now() }
