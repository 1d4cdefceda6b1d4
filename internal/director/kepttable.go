package director

import (
	"context"
	"errors"
	"time"

	"saru/internal/desired"
	"saru/internal/limit"
)

// A keptTable is the share's table in nftables, as a desired.Thing. The applier reads and
// replaces it, so that the core learns of changes and losses in the order of the kernel.
type keptTable struct {
	ctx  context.Context // ends with the applier
	a    *applier
	name string
}

const intact = "intact"

var errForeignChange = errors.New("it differs from the table that saru wrote")

func (t *keptTable) String() string { return "the table " + t.name }

// Alarm implements desired.Alarmed: a heartbeat found the table gone.
func (t *keptTable) Alarm() <-chan struct{} { return t.a.verify }

// Wanted implements desired.Thing.
func (t *keptTable) Wanted() desired.State { return desired.State{t.String(): intact} }

// Found implements desired.Thing.
func (t *keptTable) Found() (desired.State, error) {
	const unread = "cannot read the nftables table; trying again each second"
	found := t.Wanted()
	return found, t.a.between(t.ctx, func() error {
		same, err := t.a.filter.Verify()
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

// Restore implements desired.Thing. The new table is closed until the core opens it.
func (t *keptTable) Restore() error {
	return t.a.between(t.ctx, func() error {
		if _, err := t.a.reset(errForeignChange); err != nil {
			return err
		}
		t.a.engine.post(t.ctx, func(now time.Duration) {
			t.a.resets++
			t.a.engine.core.Lost(now)
		})
		return nil
	})
}

// A renewer is a Filter that renews its lease by datagrams over lo.
type renewer interface{ Renewable() error }

// A keptLease is the route of these datagrams, as a desired.Thing. "ip addr flush dev lo"
// removes it. The kernel's lease then ends while the heartbeats go on.
type keptLease struct{ renewer }

func (l keptLease) String() string { return "the route that renews the lease" }

// Wanted implements desired.Thing.
func (l keptLease) Wanted() desired.State { return desired.State{l.String(): intact} }

// Found implements desired.Thing.
func (l keptLease) Found() (desired.State, error) {
	switch err := l.Renewable(); {
	case limit.Exhausted(err):
		return nil, err
	case err != nil:
		return nil, nil
	}
	return l.Wanted(), nil
}

// Restore implements desired.Thing. The error names the cure.
func (l keptLease) Restore() error { return l.Renewable() }
