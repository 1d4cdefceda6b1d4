package bpf

import (
	"cmp"
	"fmt"
	"sync"
	"sync/atomic"

	"saru/partition"
	"saru/partition/nft"
)

// staging is the stage of the attached programs. The share has two slots for it, used in
// turn: the programs of the last change run until those of the next replace them.
type staging struct {
	mu        sync.Mutex
	slot      *atomic.Uint32 // in the mapped share; nil once that is unmapped
	stage     partition.Stage
	preparing bool
}

// Prepare is that of nft.Filter. Call it in the network namespace of Open.
func (f *Filter) Prepare(from, to partition.Plan) error {
	f.replacing.Lock()
	defer f.replacing.Unlock()
	if f.state == nil {
		return errClosed
	}
	if intact, err := f.verify(); !intact { // new programs would hide that the share was closed
		return cmp.Or(err, fmt.Errorf("bpf: another program changed the filter: %w", nft.ErrGone))
	}
	stage := f.staging.setPreparing(true)
	defer f.staging.setPreparing(false)
	change, err := f.change.Next(stage, from, to)
	if err != nil {
		return fmt.Errorf("bpf: %w", err)
	}
	loaded, err := f.load(change, 1-f.slot)
	if err != nil {
		return err
	}
	defer loaded.Close()
	if err := f.companion.Prepare(from, to); err != nil {
		return err
	}
	f.begin(change)
	return f.attach(loaded)
}

// begin makes c the change of the next programs.
func (f *Filter) begin(c *partition.Change) {
	f.change, f.slot = c, 1-f.slot
	f.staging.mu.Lock()
	defer f.staging.mu.Unlock()
	f.staging.slot, f.staging.stage = &f.state.share.stages[f.slot], partition.Prepared
	f.staging.slot.Store(uint32(partition.Prepared))
}

// Enter is that of nft.Filter. It succeeds even if no datagram reaches the table, which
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
	err := f.companion.Enter(stage) // first, or a newly admitted packet could be reset
	s.stage = stage
	s.slot.Store(uint32(stage))
	return err
}

func (s *staging) setPreparing(is bool) partition.Stage {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.preparing = is
	return s.stage
}

// intact reports whether the share has the stage that was entered.
func (s *staging) intact() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.slot.Load() == uint32(s.stage)
}

func (s *staging) restore() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.slot.Store(uint32(s.stage))
}

func (s *staging) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.slot = nil
}
