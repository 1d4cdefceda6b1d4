package queue

import (
	"fmt"

	"saru/partition"
)

// Prepare is like nft.Filter.Prepare. It needs no transaction, since the table knows
// nothing of services.
func (f *Filter) Prepare(from, to partition.Plan) error {
	s := f.share
	s.mu.RLock()
	last, stage := s.change, s.stage
	s.mu.RUnlock()
	// This is too slow to do under the lock, for which packets wait.
	next, err := last.Next(stage, from, to)
	if err != nil {
		return fmt.Errorf("queue: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.change != last || s.stage != stage {
		return fmt.Errorf("queue: the stage %q began while a change was prepared", s.stage)
	}
	s.change, s.stage = next, partition.Prepared
	return nil
}

// Enter is like nft.Filter.Enter. It waits for pending verdicts, as Apply does.
func (f *Filter) Enter(stage partition.Stage) error {
	f.share.mu.Lock()
	defer f.share.mu.Unlock()
	f.share.stage = stage
	return nil
}
