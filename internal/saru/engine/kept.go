package engine

import (
	"context"
	"errors"
	"time"

	"saru/internal/desired"
	"saru/membership"
)

// A Table is the share's table in nftables, as a desired.Object. The applier
// replaces it, so that the core learns of changes and losses in the order of the kernel.
type Table struct {
	ctx  context.Context // ends with the applier
	a    *applier
	name string
}

// Table returns the share's table for a desired.Reconciler. ctx must end when the helpers do.
func (e *Engine) Table(ctx context.Context, name string) *Table {
	return &Table{ctx, e.applier, name}
}

const intact = "intact"

var errForeignChange = errors.New("it differs from the table that saru wrote")

func (t *Table) String() string { return "the table " + t.name }

// Alarm implements desired.AlarmingObject: a heartbeat found the table gone.
func (t *Table) Alarm() <-chan struct{} { return t.a.verify }

// Wanted implements desired.Object.
func (t *Table) Wanted() desired.State { return desired.State{t.String(): intact} }

// Found implements desired.Object.
func (t *Table) Found() (desired.State, error) {
	const unread = "cannot read the nftables table; trying again each second"
	found := t.Wanted()
	same, err := t.a.filter.Verify() // reads all rules, for which no takeover may wait
	return found, t.a.between(t.ctx, func() error {
		if !same && err == nil { // the applier may have replaced the table meanwhile
			same, err = t.a.filter.Verify()
		}
		if err != nil {
			t.a.complain(t.a.log.Warn, unread, err)
			return err
		}
		delete(t.a.said, unread)
		if !same {
			found[t.String()] = "gone or changed"
		}
		return nil
	})
}

// Restore implements desired.Object. The new table is closed until the core opens it.
func (t *Table) Restore() error {
	return t.a.between(t.ctx, func() error {
		if _, err := t.a.reset(errForeignChange); err != nil {
			return err
		}
		t.a.post(t.ctx, func(c *membership.Core, now time.Duration) {
			t.a.resets++
			c.Lost(now)
		})
		return nil
	})
}
