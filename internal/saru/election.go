package saru

import (
	"time"

	"saru/internal/saru/ownernet"
	"saru/partition"
)

// An emptyFilter is the engine.Filter of a share without an address. There are no packets to
// admit, but the owner's routes and rules follow its buckets as they do with any other filter.
type emptyFilter struct{ ownerNetwork *ownernet.Keeper }

func (f emptyFilter) Apply(_, established partition.Set) error {
	f.ownerNetwork.SetOwner(!established.Empty())
	return nil
}

func (f emptyFilter) Reset() error {
	f.ownerNetwork.AwaitReopening()
	return nil
}

func (emptyFilter) Arm(uint64) error                                   { return nil }
func (emptyFilter) Confirm(uint64) error                               { return nil }
func (emptyFilter) ArmShort(uint64, time.Duration) error               { return nil }
func (emptyFilter) ConfirmShort(uint64, time.Duration) error           { return nil }
func (emptyFilter) SuppressResets(*partition.Set, time.Duration) error { return nil }
func (emptyFilter) Verify() (bool, error)                              { return true, nil }
func (emptyFilter) Prepare(_, _ partition.Plan) error                  { return nil }
func (emptyFilter) Enter(partition.Stage) error                        { return nil }
func (emptyFilter) Overruns() uint64                                   { return 0 }
func (emptyFilter) Description() string                                { return "the empty filter" }
