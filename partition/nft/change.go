package nft

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/google/nftables"

	"saru/partition"
)

// ErrPreparing is the error of Enter while Prepare runs.
var ErrPreparing = errors.New("a change of the plan is being prepared")

// A stageState tracks the stage of a Filter's change. Its lock is never held across a netlink
// call.
type stageState struct {
	mu sync.Mutex
	// table is the table that has the rules of the change.
	table *table
	stage partition.Stage
	// sentCount counts the datagrams that set the stage.
	sentCount uint64
	preparing bool
	// failed is set if the last datagram failed, so that the kernel may have another stage.
	failed atomic.Bool

	// optional is set for a Companion. Its stage only suppresses resets, so a failure must not
	// stop the change.
	optional bool
}

// Prepare puts the rules for a change of the plan into the kernel, at the stage
// partition.Prepared. The share stays open, and loses no packet. from must be the only ruling
// plan. A lingering plan is forgotten, so Prepare(p, p) ends a change.
//
// Apply and Settle can run during Prepare, and wait for at most one of its transactions.
// Reset, Replan and Close wait until it returns. After an error from is still the only ruling
// plan, and Verify fails if the table was left half changed.
func (f *Filter) Prepare(from, to partition.Plan) error {
	// Set the flag before taking the lock, so that no Verify waits behind this call.
	f.editing.Store(true)
	defer f.editing.Store(false)
	f.rulesMu.Lock()
	defer f.rulesMu.Unlock()
	stage := f.staging.setPreparing(true)
	defer f.staging.setPreparing(false)
	change, err := f.table.change.Next(stage, from, to)
	if err != nil {
		return fmt.Errorf("nft: %w", err)
	}
	next := newTable(f.cfg.Name, change, f.table.edition+1, f.cfg.Queues != nil)
	next.build(&f.cfg, f.secrets, f.defragment)
	// Verify first, because the edit could hide another program's damage.
	if err := f.checkIntact(); err != nil {
		return err
	}
	e := tableEdit{
		conn: f.editConn, inspector: &f.inspector, writeMu: &f.writeMu,
		old: f.table, next: next, oldSets: f.table.initialSets(), nextSets: next.initialSets(),
		bucketSets: func() []filledSet { return next.filledBucketSets(f.applied) },
		adopt: func() {
			f.readMu.Lock()
			defer f.readMu.Unlock()
			f.table = next
			f.staging.begin(next)
		},
	}
	if err := e.run(); err != nil {
		return f.wrapError("prepare a change", err)
	}
	return f.checkIntact()
}

func (f *Filter) checkIntact() error {
	intact, err := f.verifyLocked()
	if err == nil && !intact {
		err = fmt.Errorf("nft: table %s: %w", f.cfg.Name, errChanged)
	}
	return err
}

// Enter sets the stage of the prepared change. When it returns nil, the kernel applies that
// stage. Like Arm it sends a datagram, and waits for no transaction.
//
// After ErrPreparing nothing has changed. After any other error Confirm fails until Enter
// or Reset succeeds.
func (f *Filter) Enter(stage partition.Stage) error {
	s := &f.staging
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.preparing {
		return ErrPreparing
	}
	s.stage = stage
	return s.sendLocked(f.renewer)
}

func (s *stageState) sendLocked(r *renewer) (err error) {
	if s.table.stage != nil {
		s.sentCount++
		var consumed bool
		if consumed, err = r.send(opStage, s.table.stageNumber(s.stage)); err == nil && !consumed {
			err = ErrGone
		}
	}
	s.failed.Store(err != nil)
	if err != nil && !s.optional {
		return fmt.Errorf("nft: enter the stage %q: %w", s.stage, err)
	}
	return nil
}

// restore sends the current stage to a table that was just created.
func (s *stageState) restore(t *table, r *renewer) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.table = t
	return s.sendLocked(r)
}

// begin records that t has replaced the previous table, at the stage partition.Prepared.
func (s *stageState) begin(t *table) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.table, s.stage = t, partition.Prepared
	s.failed.Store(false)
}

func (s *stageState) setPreparing(preparing bool) partition.Stage {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.preparing = preparing
	return s.stage
}

func (s *stageState) snapshot() (stage partition.Stage, sent uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stage, s.sentCount
}

// checkStage returns errUnexpectedElement if another program has changed the set stage.
func (f *Filter) checkStage() (err error) {
	if f.table.stage == nil || f.staging.optional && f.staging.failed.Load() {
		return nil
	}
	stage, sent := f.staging.snapshot()
	for range maxReadAttempts {
		err = f.checkElements(f.table.stage, stageElements(stage))
		// A concurrent Enter rewrites the whole set, so a mismatch means nothing then.
		if _, now := f.staging.snapshot(); err == nil || now != sent {
			return nil
		}
	}
	return err
}

// checkElements returns errUnexpectedElement unless a set has exactly the wanted elements.
func (f *Filter) checkElements(set *nftables.Set, want []nftables.SetElement) error {
	found, err := f.readConn.GetSetElements(set)
	if err == nil && !sameElements(found, want) {
		err = errUnexpectedElement
	}
	if err != nil {
		return fmt.Errorf("set %s: %w", set.Name, err)
	}
	return nil
}
