package engine

import (
	"context"
	"sync"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/settings"
	"saru/partition"
)

// While some director keeps local connections in a bucket that has moved, several directors admit
// the bucket's packets, and each knows only its own connections. So none resets an unknown one.
// A director that stalls announces nothing, so the silence lasts some seconds longer, and also covers
// the buckets that were taken from that director.

const (
	// localResetSuppressionTime is the timeout of the suppression in a moving bucket, which is
	// renewed long before.
	localResetSuppressionTime = time.Hour
	// localResetRetryInterval is the time after which a failed change is tried again.
	localResetRetryInterval = time.Second
)

// A localResetSuppression holds the buckets in which resets must be suppressed, and those in
// which they are.
type localResetSuppression struct {
	// changed gets a value after moving has changed.
	changed chan struct{}

	mu sync.Mutex
	// moving has the buckets in which this director or a peer admits only established flows.
	moving partition.Set

	// suppressed has the buckets whose suppression must be ended. Only the applier's goroutine
	// uses it.
	suppressed partition.Set
}

// setMovingBuckets never blocks for long, and does not allocate.
func (l *localResetSuppression) setMovingBuckets(moving partition.Set) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.moving != moving {
		l.moving = moving
		task.Wake(l.changed)
	}
}

func (l *localResetSuppression) movingBuckets() partition.Set {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.moving
}

// noteGainedBuckets makes the next suppression treat the buckets as if their move had just ended.
func (l *localResetSuppression) noteGainedBuckets(gained partition.Set) {
	l.suppressed = l.suppressed.Union(gained)
}

// followMovingBuckets makes the suppression follow the peers' moves, and renews it, until ctx ends.
func (a *bucketApplier) followMovingBuckets(ctx context.Context) error {
	renew := time.NewTimer(localResetSuppressionTime / 2)
	defer renew.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-a.localResets.changed:
		case <-renew.C:
		}
		err := a.runBetweenChanges(ctx, func() error {
			return a.suppressLocalResets(a.admitted.forEstablishedFlows.Minus(a.admitted.forNewFlows))
		})
		if err != nil {
			renew.Reset(localResetRetryInterval)
		} else {
			renew.Reset(localResetSuppressionTime / 2)
		}
	}
}

// suppressLocalResets suppresses resets in all moving buckets and in ownMoving, and lets the
// suppression in other buckets expire. It writes all buckets each time, since the filter may
// have been replaced. It logs its error too.
func (a *bucketApplier) suppressLocalResets(ownMoving partition.Set) (err error) {
	l := a.localResets
	moving := l.movingBuckets().Union(ownMoving)
	ended := l.suppressed.Minus(moving)
	l.suppressed = l.suppressed.Union(moving)
	if !moving.Empty() {
		err = a.filter.SuppressResets(&moving, localResetSuppressionTime)
	}
	if err == nil && !ended.Empty() {
		err = a.filter.SuppressResets(&ended, settings.LocalResetDelay)
	}
	if err != nil {
		a.logOnce(a.log.Warn, "cannot suppress resets while buckets move", err)
		return err
	}
	l.suppressed = moving
	return nil
}
