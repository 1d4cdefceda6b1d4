package bpf

import (
	"cmp"
	"fmt"
	"sync"
	"sync/atomic"

	"saru/partition"
	"saru/partition/nft"
)

// A stageState tracks the stage of the attached programs. The shared memory has two slots for
// the stage, which are used in turn, because the previous change's programs run until the new
// ones replace them.
type stageState struct {
	mu sync.Mutex
	// slot points into the shared memory, and is nil once that is unmapped.
	slot      *atomic.Uint32
	stage     partition.Stage
	preparing bool
}

// Prepare is like [nft.Filter.Prepare]. Call it in the network namespace of Open.
func (f *Filter) Prepare(from, to partition.Plan) error {
	f.programsMu.Lock()
	defer f.programsMu.Unlock()
	if f.maps == nil {
		return errClosed
	}
	// Verify first, because new programs would hide that the old ones were detached.
	if intact, err := f.verify(); !intact {
		return cmp.Or(err, fmt.Errorf("bpf: another program changed the filter: %w", nft.ErrGone))
	}
	stage := f.staging.setPreparing(true)
	defer f.staging.setPreparing(false)
	change, err := f.change.Next(stage, from, to)
	if err != nil {
		return fmt.Errorf("bpf: %w", err)
	}
	loaded, err := f.load(change, 1-f.stageSlot)
	if err != nil {
		return err
	}
	defer loaded.Close()
	if err := f.companion.Prepare(from, to); err != nil {
		return err
	}
	f.beginChange(change)
	return f.attach(loaded)
}

// beginChange makes c the change for which the next programs are loaded, in the other stage
// slot.
func (f *Filter) beginChange(c *partition.Change) {
	f.change, f.stageSlot = c, 1-f.stageSlot
	f.staging.mu.Lock()
	defer f.staging.mu.Unlock()
	f.staging.slot, f.staging.stage = &f.maps.share.stages[f.stageSlot], partition.Prepared
	f.staging.slot.Store(uint32(partition.Prepared))
}

// Enter is like [nft.Filter.Enter]. It succeeds even if no datagram reaches the table, which
// then suppresses no resets for the change.
func (f *Filter) Enter(stage partition.Stage) error {
	s := &f.staging
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.slot == nil:
		return errClosed
	case s.preparing:
		return nft.ErrPreparing
	}
	// The table comes first, or a newly admitted packet could be reset.
	err := f.companion.Enter(stage)
	s.stage = stage
	s.slot.Store(uint32(stage))
	return err
}

func (s *stageState) setPreparing(preparing bool) partition.Stage {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.preparing = preparing
	return s.stage
}

// isIntact reports whether the shared memory still has the stage that was entered.
func (s *stageState) isIntact() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.slot.Load() == uint32(s.stage)
}

func (s *stageState) restore() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.slot.Store(uint32(s.stage))
}

func (s *stageState) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.slot = nil
}
