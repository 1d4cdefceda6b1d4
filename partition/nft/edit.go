package nft

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"
)

// A tableEdit turns the table old into next while packets pass and buckets move. Hooks, counters
// and the sets that both have stay in place, with their elements.
//
// A single transaction could give packets the wrong verdict. A packet that is in the rules
// during a commit finishes with the old rules, but looks up elements of the new generation. It
// would miss its service in a deleted map, and get the default division. So there are three
// steps:
//
//  1. add the new chains and sets, which no packet reaches yet;
//  2. rewrite the chains that both tables have;
//  3. when no packet is in the old chains any more, delete them and their sets.
//
// The kernel runs one transaction at a time, and a takeover needs some. So step 1 adds its
// rules in batches.
//
// A name must mean the same in both tables: see table.nameSuffix.
type tableEdit struct {
	// conn is used only by the edit.
	conn      *nftables.Conn
	inspector *inspector
	// writeMu is the lock of the methods that move buckets. The edit holds it for one
	// transaction at a time.
	writeMu sync.Locker

	old, next         *table
	oldSets, nextSets []filledSet

	// bucketSets returns the sets of next that depend on the buckets, with their current
	// elements. It is called under writeMu, before step 2.
	bucketSets func() []filledSet
	// adopt makes next the table whose sets are kept up to date. It is called under writeMu,
	// after step 2.
	adopt func()
}

// run carries out the edit. It renews the fingerprint only for the chains that it writes. So
// damage to any other part is still detected afterwards, and so is an unfinished edit.
func (e *tableEdit) run() error {
	added, addedSets := exceptNamed(e.next.chains, e.old.chains), exceptNamed(e.nextSets, e.oldSets)
	if err := errors.Join(e.next.queueCreate(e.conn, added, addedSets), e.commit()); err != nil {
		return err
	}
	shared := exceptNamed(e.next.chains, added)
	err := e.addRules(added)
	if err == nil {
		err = e.rewriteSharedChains(shared)
	}
	if err != nil {
		return errors.Join(err, e.delete(added, addedSets))
	}
	if err := e.inspector.recordRules(e.next.Table, shared); err != nil {
		return err
	}
	awaitPacketsInHooks()
	stale, staleSets := exceptNamed(e.old.chains, shared), exceptNamed(e.oldSets, e.nextSets)
	if err := e.delete(stale, staleSets); err != nil {
		return err
	}
	e.inspector.adjustCounts(e.next.Table, len(added)-len(stale), len(addedSets)-len(staleSets))
	return nil
}

func (e *tableEdit) commit() error {
	yieldCPU()
	e.writeMu.Lock()
	defer e.writeMu.Unlock()
	return e.conn.Flush()
}

// addRules gives new chains their rules.
func (e *tableEdit) addRules(chains []chain) error {
	for batch := range chainBatches(chains) {
		for _, ch := range batch {
			ch.queueRules(e.conn, e.next.Table)
		}
		if err := e.commit(); err != nil {
			return err
		}
		if err := e.inspector.recordChains(e.next.Table, batch); err != nil {
			return err
		}
	}
	return nil
}

// rewriteSharedChains is step 2. It also fills the new sets of buckets, which may have moved since step 1.
func (e *tableEdit) rewriteSharedChains(chains []chain) (err error) {
	for _, ch := range chains {
		e.conn.FlushChain(&nftables.Chain{Name: ch.name, Table: e.next.Table})
		ch.queueRules(e.conn, e.next.Table)
	}
	yieldCPU()
	e.writeMu.Lock()
	defer e.writeMu.Unlock()
	for _, s := range exceptNamed(e.bucketSets(), e.oldSets) {
		err = errors.Join(err, e.conn.SetAddElements(s.Set, s.elements))
	}
	if err = errors.Join(err, e.conn.Flush()); err == nil {
		e.adopt()
	}
	return err
}

// delete removes chains and sets, which may refer to each other.
func (e *tableEdit) delete(chains []chain, sets []filledSet) error {
	for _, ch := range chains {
		e.conn.FlushChain(&nftables.Chain{Name: ch.name, Table: e.next.Table})
	}
	for _, s := range sets {
		e.conn.DelSet(s.Set)
	}
	for _, ch := range chains {
		e.conn.DelChain(&nftables.Chain{Name: ch.name, Table: e.next.Table})
	}
	e.inspector.forgetChains(e.next.Table, chains)
	return e.commit()
}

// batchRules is the number of rules at which a batch is full.
const batchRules = 128

// chainBatches yields the chains in batches of about batchRules rules, and lets other threads
// run in between.
func chainBatches(chains []chain) iter.Seq[[]chain] {
	return func(yield func([]chain) bool) {
		first, rules := 0, 0
		for i, ch := range chains {
			if rules >= batchRules {
				if !yield(chains[first:i]) {
					return
				}
				yieldCPU()
				first, rules = i, 0
			}
			rules += len(ch.rules)
		}
		yield(chains[first:])
	}
}

// yieldCPU lets other threads run. Under SCHED_RR a busy thread keeps its processor from
// threads of equal priority for 100 ms (sched(7)). A lower scheduling class would not help,
// because the thread would starve while it holds a lock. Tests replace yieldCPU to act in the
// middle of an edit.
var yieldCPU = func() { time.Sleep(100 * time.Microsecond) }

// nameSuffix formats an index for the name of a chain or set. An index has another meaning
// after each edit, so the suffix includes the table's edition.
func (t *table) nameSuffix(number int) string {
	if t.edition == 0 {
		return fmt.Sprint(number)
	}
	return fmt.Sprintf("%dv%d", number, t.edition)
}

// queueCreate queues empty chains, and sets that may refer to them.
func (t *table) queueCreate(c *nftables.Conn, chains []chain, sets []filledSet) error {
	for _, ch := range chains {
		ch.queueDeclare(c, t.Table)
	}
	for _, s := range sets {
		if err := c.AddSet(s.Set, s.elements); err != nil {
			return err
		}
	}
	return nil
}

// queueCreateWithRules is like queueCreate, and also queues the chains' rules.
func (t *table) queueCreateWithRules(c *nftables.Conn, chains []chain, sets []filledSet) error {
	if err := t.queueCreate(c, chains, sets); err != nil {
		return err
	}
	for _, ch := range chains {
		ch.queueRules(c, t.Table)
	}
	return nil
}

func (ch chain) key() string    { return ch.name }
func (s filledSet) key() string { return s.Name }

// exceptNamed returns the items of all whose names do not occur in others.
func exceptNamed[T interface{ key() string }](all, others []T) []T {
	names := make(map[string]bool, len(others))
	for _, o := range others {
		names[o.key()] = true
	}
	return slices.DeleteFunc(slices.Clone(all), func(a T) bool { return names[a.key()] })
}

// awaitPacketsInHooks waits until all packets that are in a hook have left it. The system call
// is synchronize_rcu (kernel/sched/membarrier.c). A kernel with nohz_full refuses it.
func awaitPacketsInHooks() {
	const global = 1 // MEMBARRIER_CMD_GLOBAL
	if _, _, errno := unix.Syscall(unix.SYS_MEMBARRIER, global, 0, 0); errno != 0 {
		time.Sleep(100 * time.Millisecond)
	}
}
