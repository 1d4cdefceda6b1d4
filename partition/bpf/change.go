package bpf

import (
	"cmp"
	"fmt"
	"sync"
	"sync/atomic"

	"saru/partition"
	"saru/partition/nft"
)

// A stageTracker records the stage that the attached programs have reached in a change of the
// plan. The shared memory has two slots for the stage, which are used in turn, because the
// previous change's programs run until the new ones replace them.
type stageTracker struct {
	mu sync.Mutex
	// slot points to the word of the shared memory from which the programs read the stage. It
	// is nil once that memory is unmapped.
	slot        *atomic.Uint32
	stage       partition.Stage
	isPreparing bool
}

// Prepare loads and attaches programs that know both the old and the new plan, like
// [nft.Filter.Prepare]. Call it in the network namespace of Open.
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
	stage := f.planChangeStage.setPreparing(true)
	defer f.planChangeStage.setPreparing(false)
	change, err := f.change.Next(stage, from, to)
	if err != nil {
		return fmt.Errorf("bpf: %w", err)
	}
	loaded, err := f.loadProgramsForInterfaces(change, 1-f.stageSlot)
	if err != nil {
		return err
	}
	defer loaded.Close()
	// The table drops a new address's packets as untagged until the programs know that address.
	f.untaggedCount = nil
	if err := f.companionTable.Prepare(from, to); err != nil {
		return err
	}
	f.beginChange(change)
	return f.attach(loaded)
}

// beginChange makes c the change for which the next programs are loaded, in the other stage
// slot.
func (f *Filter) beginChange(c *partition.Change) {
	f.change, f.stageSlot = c, 1-f.stageSlot
	f.planChangeStage.mu.Lock()
	defer f.planChangeStage.mu.Unlock()
	f.planChangeStage.slot, f.planChangeStage.stage = &f.maps.shared.stages[f.stageSlot], partition.Prepared
	f.planChangeStage.slot.Store(uint32(partition.Prepared))
}

// Enter advances the prepared change of the plan to the given stage, like [nft.Filter.Enter].
// It succeeds even if the datagram with the stage does not reach the companion table, which
// then suppresses no resets for the change.
func (f *Filter) Enter(stage partition.Stage) error {
	s := &f.planChangeStage
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.slot == nil:
		return errClosed
	case s.isPreparing:
		return nft.ErrPreparing
	}
	// Update the companion table before the programs. Otherwise the programs could admit a
	// packet whose reset the table does not suppress yet.
	err := f.companionTable.Enter(stage)
	s.stage = stage
	s.slot.Store(uint32(stage))
	return err
}

func (s *stageTracker) setPreparing(preparing bool) partition.Stage {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isPreparing = preparing
	return s.stage
}

// isIntact reports whether the shared memory still has the stage that was entered.
func (s *stageTracker) isIntact() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.slot.Load() == uint32(s.stage)
}

func (s *stageTracker) rewriteSlot() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.slot.Store(uint32(s.stage))
}

func (s *stageTracker) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.slot = nil
}
