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

func (f *RepairableFilter) String() string { return "the table " + f.tableName }

// Alarm implements desired.SelfWatchingObject. It fires when a heartbeat finds the filter gone.
func (f *RepairableFilter) Alarm() <-chan struct{} { return f.applier.verifyRequests }

// Wanted implements desired.Object.
func (f *RepairableFilter) Wanted() desired.State { return desired.State{f.String(): intactState} }

// Found implements desired.Object.
func (f *RepairableFilter) Found() (desired.State, error) {
	const unread = "cannot read the nftables table; trying again each second"
	found := f.Wanted()
	// Verify reads all rules, which is slow. It runs outside the applier's goroutine, so that
	// it cannot delay the takeover of a dead director's buckets.
	same, err := f.applier.filter.Verify()
	return found, f.applier.runBetweenChanges(f.ctx, func() error {
		// The applier may have replaced the filter meanwhile, so verify it again.
		if !same && err == nil {
			same, err = f.applier.filter.Verify()
		}
		if err != nil {
			f.applier.logOnce(f.applier.log.Warn, unread, err)
			return err
		}
		delete(f.applier.loggedErrors, unread)
		if !same {
			found[f.String()] = "gone or changed"
		}
		return nil
	})
}

// Restore implements desired.Object. The new filter admits nothing until the protocol opens
// its buckets again.
func (f *RepairableFilter) Restore() error {
	return f.applier.runBetweenChanges(f.ctx, func() error {
		if _, err := f.applier.replaceFilter(errChangedByOtherProgram); err != nil {
			return err
		}
		f.applier.queueCall(f.ctx, func(c *membership.Core, now time.Duration) {
			f.applier.filterReplacements++
			c.NoteTableReplaced(now)
		})
		return nil
	})
}
