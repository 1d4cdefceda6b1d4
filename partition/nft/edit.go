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

// An edit turns the table old into next while packets pass and buckets move. Hooks, counters
// and the sets that both have stay in place, with their elements.
//
// One transaction could misjudge packets. A packet that is in the rules during a commit
// finishes with the old rules, but looks up elements of the new generation. It would miss
// its service in a deleted map, and get the default division. So there are three steps:
//
//  1. add the new chains and sets, which no packet reaches yet;
//  2. rewrite the chains that both tables have;
//  3. when no packet is in the old chains any more, delete them and their sets.
//
// The kernel runs one transaction at a time, and a takeover needs some. So step 1 adds its
// rules in batches.
//
// A name must mean the same in both tables: see table.label.
type edit struct {
	conn      *nftables.Conn // used by nobody else
	inspector *inspector
	write     sync.Locker // of those who move buckets; held for one transaction at a time

	old, next         *table
	oldSets, nextSets []filled

	// These are called under write, before and after step 2.
	buckets func() []filled // returns the sets of next that follow the buckets, filled for now
	adopt   func()          // makes next the table whose sets are kept up to date
}

// run makes the edit. It records only the chains that it writes, so damage to any other
// part still shows afterwards. So does an edit that was left half done.
func (e *edit) run() error {
	added, addedSets := without(e.next.chains, e.old.chains), without(e.nextSets, e.oldSets)
	if err := errors.Join(e.next.create(e.conn, added, addedSets), e.commit()); err != nil {
		return err
	}
	kept := without(e.next.chains, added)
	err := e.fill(added)
	if err == nil {
		err = e.rewrite(kept)
	}
	if err != nil {
		return errors.Join(err, e.delete(added, addedSets))
	}
	if err := e.inspector.recordRules(e.next.Table, kept); err != nil {
		return err
	}
	awaitPackets()
	stale, staleSets := without(e.old.chains, kept), without(e.oldSets, e.nextSets)
	if err := e.delete(stale, staleSets); err != nil {
		return err
	}
	e.inspector.grow(e.next.Table, len(added)-len(stale), len(addedSets)-len(staleSets))
	return nil
}

func (e *edit) commit() error {
	giveWay()
	e.write.Lock()
	defer e.write.Unlock()
	return e.conn.Flush()
}

// fill gives new chains their rules.
func (e *edit) fill(chains []chain) error {
	for batch := range batches(chains) {
		for _, ch := range batch {
			ch.fill(e.conn, e.next.Table)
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

// rewrite is step 2. It also fills the new sets of buckets, which may have moved since step 1.
func (e *edit) rewrite(chains []chain) (err error) {
	for _, ch := range chains {
		e.conn.FlushChain(&nftables.Chain{Name: ch.name, Table: e.next.Table})
		ch.fill(e.conn, e.next.Table)
	}
	giveWay()
	e.write.Lock()
	defer e.write.Unlock()
	for _, s := range without(e.buckets(), e.oldSets) {
		err = errors.Join(err, e.conn.SetAddElements(s.Set, s.elements))
	}
	if err = errors.Join(err, e.conn.Flush()); err == nil {
		e.adopt()
	}
	return err
}

// delete removes chains and sets, which may name each other.
func (e *edit) delete(chains []chain, sets []filled) error {
	for _, ch := range chains {
		e.conn.FlushChain(&nftables.Chain{Name: ch.name, Table: e.next.Table})
	}
	for _, s := range sets {
		e.conn.DelSet(s.Set)
	}
	for _, ch := range chains {
		e.conn.DelChain(&nftables.Chain{Name: ch.name, Table: e.next.Table})
	}
	e.inspector.forget(e.next.Table, chains)
	return e.commit()
}

// batchRules is the number of rules at which a batch is full.
const batchRules = 128

// batches yields the chains a few at a time, and gives way in between.
func batches(chains []chain) iter.Seq[[]chain] {
	return func(yield func([]chain) bool) {
		first, rules := 0, 0
		for i, ch := range chains {
			if rules >= batchRules {
				if !yield(chains[first:i]) {
					return
				}
				giveWay()
				first, rules = i, 0
			}
			rules += len(ch.rules)
		}
		yield(chains[first:])
	}
}

// giveWay lets other threads run. Under SCHED_RR a busy thread keeps its processor from its
// equals for 100 ms (sched(7)). A lower class is no cure: the thread would starve while it
// holds a lock. Tests replace giveWay to act in the middle of an edit.
var giveWay = func() { time.Sleep(100 * time.Microsecond) }

// label returns the part of a name that stands for a number. Numbers mean other things
// after each edit, so the label has the edition.
func (t *table) label(number int) string {
	if t.edition == 0 {
		return fmt.Sprint(number)
	}
	return fmt.Sprintf("%dv%d", number, t.edition)
}

// create queues empty chains, and sets that may name them.
func (t *table) create(c *nftables.Conn, chains []chain, sets []filled) error {
	for _, ch := range chains {
		ch.declare(c, t.Table)
	}
	for _, s := range sets {
		if err := c.AddSet(s.Set, s.elements); err != nil {
			return err
		}
	}
	return nil
}

// add is create with the chains' rules.
func (t *table) add(c *nftables.Conn, chains []chain, sets []filled) error {
	if err := t.create(c, chains, sets); err != nil {
		return err
	}
	for _, ch := range chains {
		ch.fill(c, t.Table)
	}
	return nil
}

func (ch chain) key() string { return ch.name }
func (s filled) key() string { return s.Name }

// without returns those of all whose names are not among others.
func without[T interface{ key() string }](all, others []T) []T {
	names := make(map[string]bool, len(others))
	for _, o := range others {
		names[o.key()] = true
	}
	return slices.DeleteFunc(slices.Clone(all), func(a T) bool { return names[a.key()] })
}

// awaitPackets waits until all packets that are in a hook have left it. The system call
// is synchronize_rcu (kernel/sched/membarrier.c). A kernel with nohz_full refuses it.
func awaitPackets() {
	const global = 1 // MEMBARRIER_CMD_GLOBAL
	if _, _, errno := unix.Syscall(unix.SYS_MEMBARRIER, global, 0, 0); errno != 0 {
		time.Sleep(100 * time.Millisecond)
	}
}
