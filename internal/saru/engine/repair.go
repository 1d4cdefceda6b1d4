package engine

import (
	"context"
	"errors"
	"time"

	"saru/internal/desired"
	"saru/membership"
)

// A RepairableFilter presents the share's packet filter as a desired.Object, so that it is
// restored after another program has changed it. The restoring runs on the bucketApplier's
// goroutine, so that the protocol learns of bucket changes and replacements in the order in
// which the kernel saw them.
type RepairableFilter struct {
	// ctx ends when the applier does.
	ctx       context.Context
	applier   *bucketApplier
	tableName string
}

// RepairableFilter returns the share's filter for a desired.Reconciler. name is that of its
// nftables table. ctx must end when the engine's helpers do.
func (e *Engine) RepairableFilter(ctx context.Context, name string) *RepairableFilter {
	return &RepairableFilter{ctx, e.applier, name}
}

const intactState = "intact"

var errChangedByOtherProgram = errors.New("it differs from the table that saru wrote")

func (t *RepairableFilter) String() string { return "the table " + t.tableName }

// Alarm implements desired.SelfWatchingObject. It fires when a heartbeat finds the filter gone.
func (t *RepairableFilter) Alarm() <-chan struct{} { return t.applier.verifyRequests }

// Wanted implements desired.Object.
func (t *RepairableFilter) Wanted() desired.State { return desired.State{t.String(): intactState} }

// Found implements desired.Object.
func (t *RepairableFilter) Found() (desired.State, error) {
	const unread = "cannot read the nftables table; trying again each second"
	found := t.Wanted()
	// Verify reads all rules, which is slow. It runs outside the applier's goroutine, so that
	// it cannot delay the takeover of a dead director's buckets.
	same, err := t.applier.filter.Verify()
	return found, t.applier.runBetweenChanges(t.ctx, func() error {
		// The applier may have replaced the filter meanwhile, so verify it again.
		if !same && err == nil {
			same, err = t.applier.filter.Verify()
		}
		if err != nil {
			t.applier.logOnce(t.applier.log.Warn, unread, err)
			return err
		}
		delete(t.applier.loggedErrors, unread)
		if !same {
			found[t.String()] = "gone or changed"
		}
		return nil
	})
}

// Restore implements desired.Object. The new filter admits nothing until the protocol opens
// its buckets again.
func (t *RepairableFilter) Restore() error {
	return t.applier.runBetweenChanges(t.ctx, func() error {
		if _, err := t.applier.replaceFilter(errChangedByOtherProgram); err != nil {
			return err
		}
		t.applier.queueCall(t.ctx, func(c *membership.Core, now time.Duration) {
			t.applier.filterReplacements++
			c.NoteTableReplaced(now)
		})
		return nil
	})
}
