package syncd

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"saru/conntable"
	"saru/internal/task"
)

// A fakeKernel accepts every injection unchecked, like IPVS, and expires its entries.
// Set its fields before the engine runs, or with the lock held.
type fakeKernel struct {
	mu       sync.Mutex
	conns    map[conntable.Key]conntable.Connection // as last injected
	table    map[conntable.Key]*fakeEntry
	deleted  int
	injected int
	found    []conntable.Connection // put into the table when it is first read
	synced   map[conntable.Key]bool // of found
	targets  map[Target]struct{}
	fail     error
	stall    time.Duration // before a deletion fails
	onInject func(*conntable.Connection)
	lose     int           // this many of the next injections are silently lost
	lostSome atomic.Uint64 // the result of Lost
	keep     int           // this many of the next deletions are silently lost
	slow     time.Duration // of a read of the table
	lag      time.Duration // of Settle
	stuck    int           // so many calls of Settle to come fail
	finds    uint64        // lost datagrams that the next Settle notices
	during   func()        // is called after a slice was read, before it is reported
	torn     bool          // marks all entries as torn
	stats    func() KernelStats
}

// A fakeEntry is a connection in the table.
type fakeEntry struct {
	conntable.Connection
	until  time.Time
	synced bool
}

// newFakeKernel has the real servers of the tests' connections.
func newFakeKernel() *fakeKernel {
	k := &fakeKernel{conns: map[conntable.Key]conntable.Connection{}, table: map[conntable.Key]*fakeEntry{}, targets: map[Target]struct{}{}}
	for _, dest := range []netip.AddrPort{realA, realB} {
		k.targets[Target{Virtual: vip, Protocol: 6, Dest: dest}] = struct{}{}
	}
	return k
}

// troubles are the ways in which an injection fails.
var troubles = map[string]struct{ begin, end func(k *fakeKernel) }{
	"lost":      {func(k *fakeKernel) { k.lose = 1000 }, func(k *fakeKernel) { k.lose = 0; k.lostSome.Add(1) }},
	"not taken": {func(k *fakeKernel) { k.fail = errors.New("stuck") }, func(k *fakeKernel) { k.fail = nil }},
}

// with calls change with the lock held.
func (k *fakeKernel) with(change func(k *fakeKernel)) {
	k.mu.Lock()
	defer k.mu.Unlock()
	change(k)
}

// Inject creates or updates entries.
func (k *fakeKernel) Inject(conns []conntable.Connection) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.fail != nil {
		return k.fail
	}
	for _, c := range conns {
		if k.onInject != nil {
			k.onInject(&c)
		}
		k.injected++
		if k.lose > 0 {
			k.lose--
			continue
		}
		k.conns[c.Key] = c
		e := k.table[c.Key]
		if e != nil && time.Until(e.until) > 0 && !c.Template && e.Dest != c.Dest && c.Flags&conntable.FlagInactive != 0 {
			continue // ip_vs_proc_conn: taken for the end of what was replaced
		}
		if e == nil {
			e = &fakeEntry{Connection: c, synced: true}
			k.table[c.Key] = e
		}
		dest := e.Dest
		e.Connection, e.until = c, time.Now().Add(c.Timeout)
		if c.Template {
			e.Dest = dest
		}
	}
	return nil
}

// Delete removes an entry.
func (k *fakeKernel) Delete(c conntable.Connection) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if err := k.fail; err != nil {
		stall := k.stall
		k.mu.Unlock()
		time.Sleep(stall)
		k.mu.Lock()
		return err
	}
	k.deleted++
	if k.keep > 0 {
		k.keep--
		return nil
	}
	delete(k.conns, c.Key)
	delete(k.table, c.Key)
	return nil
}

// Settle takes as long as lag says, and then fails as often as stuck says.
func (k *fakeKernel) Settle(ctx context.Context) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if lag := k.lag; lag > 0 {
		k.mu.Unlock()
		goesOn := task.Pause(ctx, lag)
		k.mu.Lock()
		if !goesOn {
			return ctx.Err()
		}
	}
	k.lostSome.Add(k.finds)
	k.finds = 0
	if k.stuck > 0 {
		k.stuck--
		return errors.New("the backup thread leaves it unread")
	}
	return nil
}

// Lost returns the number of lost datagrams.
func (k *fakeKernel) Lost() uint64 { return k.lostSome.Load() }

// lagBy makes Settle take d.
func (k *fakeKernel) lagBy(d time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.lag = d
}

// serve simulates a client's or server's packet on c.
func (k *fakeKernel) serve(c conntable.Connection) {
	k.mu.Lock()
	defer k.mu.Unlock()
	synced := k.table[c.Key] != nil && k.table[c.Key].synced
	k.table[c.Key] = &fakeEntry{c, time.Now().Add(c.Timeout), synced}
}

// lost removes an entry without a report.
func (k *fakeKernel) lost(key conntable.Key) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.table, key)
}

// entry returns the table's entry, unless it has expired.
func (k *fakeKernel) entry(key conntable.Key) (fakeEntry, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if e := k.table[key]; e != nil && time.Until(e.until) > 0 {
		return *e, true
	}
	return fakeEntry{}, false
}

// Entries reads the table in slices, each as it is when its turn comes.
func (k *fakeKernel) Entries(pace func() error, fn func(*Entry)) error {
	k.mu.Lock()
	for _, c := range k.found {
		k.table[c.Key] = &fakeEntry{c, time.Now().Add(c.Timeout), k.synced[c.Key]}
	}
	k.found = nil
	keys := slices.Collect(maps.Keys(k.table))
	k.mu.Unlock()
	for {
		if err := pace(); err != nil {
			return err
		}
		n := min(slice, len(keys))
		read, slow := k.read(keys[:n])
		for i := range read {
			fn(&read[i])
		}
		if keys = keys[n:]; len(keys) == 0 {
			return nil
		}
		time.Sleep(slow)
	}
}

// read returns what the table has of keys, and how long to wait for the next slice.
func (k *fakeKernel) read(keys []conntable.Key) (some []Entry, slow time.Duration) {
	k.mu.Lock()
	for _, key := range keys {
		e := k.table[key]
		if e == nil {
			continue
		}
		left := time.Until(e.until).Truncate(time.Second)
		if left <= 0 {
			delete(k.table, key)
			continue
		}
		some = append(some, Entry{Connection: e.Connection, Remaining: left, Synced: e.synced, Torn: k.torn})
	}
	during, slow := k.during, k.slow
	k.mu.Unlock()
	if during != nil {
		during()
	}
	return some, slow
}

// slice is the number of entries in one read.
const slice = 60

// Services returns the real servers.
func (k *fakeKernel) Services() (Services, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	t := map[Target]struct{}{}
	for x := range k.targets {
		t[x] = struct{}{}
	}
	return Services{Targets: t, Connections: len(k.conns)}, nil
}

// learn adds real servers to the services.
func (k *fakeKernel) learn(targets ...Target) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, t := range targets {
		k.targets[t] = struct{}{}
	}
}

// forget removes real servers.
func (k *fakeKernel) forget(targets ...Target) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, t := range targets {
		delete(k.targets, t)
	}
}

// Stats returns the result of the hook, if there is one.
func (k *fakeKernel) Stats() KernelStats {
	if k.stats != nil {
		return k.stats()
	}
	return KernelStats{Source: "fake"}
}

// get returns a connection as it was last injected.
func (k *fakeKernel) get(key conntable.Key) (conntable.Connection, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	c, ok := k.conns[key]
	return c, ok
}

// len returns how many connections were injected and not deleted.
func (k *fakeKernel) len() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return len(k.conns)
}

// injections returns how many records were injected.
func (k *fakeKernel) injections() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.injected
}
