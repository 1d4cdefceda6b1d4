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

// staging is the stage of a Filter's change. Its lock is never held across netlink.
type staging struct {
	mu        sync.Mutex
	table     *table // has the change
	stage     partition.Stage
	sent      uint64 // datagrams
	preparing bool
	failed    atomic.Bool // the kernel may have another stage

	// A Companion's stage only suppresses resets. A failure must not stop the change.
	optional bool
}

// Prepare puts the rules for a change of the plan into the kernel, at the stage
// partition.Prepared. The share stays open, and loses no packet. from must be the plan
// that rules alone. A lingering plan is forgotten, so Prepare(p, p) ends a change.
//
// Apply and Settle go on meanwhile, and wait for one of its transactions at most. Reset,
// Replan and Close wait for its end. After an error from still rules alone, and Verify fails
// if the table was left half changed.
func (f *Filter) Prepare(from, to partition.Plan) error {
	f.editing.Store(true) // before the lock, so that no Verify queues behind this call
	defer f.editing.Store(false)
	f.rules.Lock()
	defer f.rules.Unlock()
	stage := f.staging.setPreparing(true)
	defer f.staging.setPreparing(false)
	change, err := f.table.change.Next(stage, from, to)
	if err != nil {
		return fmt.Errorf("nft: %w", err)
	}
	next := newTable(f.cfg.Name, change, f.table.edition+1, f.cfg.Queues != nil)
	next.build(&f.cfg, f.secrets, f.defragment)
	if err := f.mustBeIntact(); err != nil { // the edit could hide the damage
		return err
	}
	e := edit{
		conn: f.econn, inspector: &f.inspector, write: &f.write,
		old: f.table, next: next, oldSets: f.table.sets(), nextSets: next.sets(),
		buckets: func() []filled { return next.filledBucketSets(f.applied) },
		adopt: func() {
			f.read.Lock()
			defer f.read.Unlock()
			f.table = next
			f.staging.begin(next)
		},
	}
	if err := e.run(); err != nil {
		return f.gone("prepare a change", err)
	}
	return f.mustBeIntact()
}

func (f *Filter) mustBeIntact() error {
	intact, err := f.verifyLocked()
	if err == nil && !intact {
		err = fmt.Errorf("nft: table %s: %w", f.cfg.Name, errChanged)
	}
	return err
}

// Enter sets the stage of the prepared change. When it returns nil, the kernel judges by
// that stage. Like Arm it sends a datagram, and waits for no transaction.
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

func (s *staging) sendLocked(r *renewer) (err error) {
	if s.table.stage != nil {
		s.sent++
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

// restore gives the stage to a table that was just declared.
func (s *staging) restore(t *table, r *renewer) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.table = t
	return s.sendLocked(r)
}

// begin notes that t has replaced the last table.
func (s *staging) begin(t *table) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.table, s.stage = t, partition.Prepared
	s.failed.Store(false)
}

func (s *staging) setPreparing(is bool) partition.Stage {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.preparing = is
	return s.stage
}

func (s *staging) last() (stage partition.Stage, sent uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stage, s.sent
}

// checkStage returns errStrange if another program has changed the set stage.
func (f *Filter) checkStage() (err error) {
	if f.table.stage == nil || f.staging.optional && f.staging.failed.Load() {
		return nil
	}
	stage, sent := f.staging.last()
	for range readings {
		err = f.mustHold(f.table.stage, stageElements(stage))
		if _, now := f.staging.last(); err == nil || now != sent { // Enter rewrites the whole set
			return nil
		}
	}
	return err
}

// mustHold returns errStrange unless a set has exactly these elements.
func (f *Filter) mustHold(set *nftables.Set, want []nftables.SetElement) error {
	found, err := f.rconn.GetSetElements(set)
	if err == nil && !sameElements(found, want) {
		err = errStrange
	}
	if err != nil {
		return fmt.Errorf("set %s: %w", set.Name, err)
	}
	return nil
}
