package kerneltest

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"saru/conntable"
	"saru/internal/syncd/kernel"
	"saru/internal/syncd/syncdtest"
	"saru/internal/task"
	"saru/syncproto/peer"
)

// A Kernel accepts every injection unchecked, like IPVS, and expires its entries.
// Set its fields before the engine runs, or with the lock held.
type Kernel struct {
	sync.Mutex
	Conns         map[conntable.Key]conntable.Connection // as last injected
	Table         map[conntable.Key]*Entry
	Deleted       int
	Injected      int
	Found         []conntable.Connection // put into the table when it is first read
	Synced        map[conntable.Key]bool // of found
	Targets       map[kernel.Target]struct{}
	Flushes       bool // DeleteServers removes entries too, as with expire_nodest_conn.
	Drops         bool // Services reports that drop_entry is at work.
	Persistent    map[conntable.Key]kernel.Persistence
	Fail          error
	Stall         time.Duration // before a deletion fails
	OnInject      func(*conntable.Connection)
	Lose          int           // this many of the next injections are silently lost
	LostDatagrams atomic.Uint64 // the result of Lost
	Keep          int           // this many of the next deletions are silently lost
	Slow          time.Duration // of a read of the table
	Lag           time.Duration // of Settle
	Stuck         int           // so many calls of Settle to come fail
	Finds         uint64        // lost datagrams that the next Settle notices
	During        func()        // is called after a slice was read, before it is reported
	Torn          bool          // marks all entries as torn
	OnStats       func() kernel.Stats
}

// An Entry is a connection in the table.
type Entry struct {
	conntable.Connection
	Until     time.Time
	Synced    bool
	Untouched bool // No packet has come since its last injection.
}

// New has the real servers of the tests' connections.
func New() *Kernel {
	k := &Kernel{Conns: map[conntable.Key]conntable.Connection{}, Table: map[conntable.Key]*Entry{}, Targets: map[kernel.Target]struct{}{}}
	for _, dest := range []netip.AddrPort{syncdtest.RealA, syncdtest.RealB} {
		k.Targets[kernel.Target{Virtual: syncdtest.VIP, Protocol: 6, Dest: dest}] = struct{}{}
	}
	return k
}

// With calls change with the lock held.
func (k *Kernel) With(change func(k *Kernel)) {
	k.Lock()
	defer k.Unlock()
	change(k)
}

// Inject creates or updates entries.
func (k *Kernel) Inject(conns []conntable.Connection) error {
	k.Lock()
	defer k.Unlock()
	if k.Fail != nil {
		return k.Fail
	}
	for _, c := range conns {
		if k.OnInject != nil {
			k.OnInject(&c)
		}
		k.Injected++
		if k.Lose > 0 {
			k.Lose--
			continue
		}
		k.Conns[c.Key] = c
		k.receive(c)
	}
	return nil
}

// receive applies a sync message, as ip_vs_proc_conn does.
func (k *Kernel) receive(c conntable.Connection) {
	e := k.Table[c.Key]
	if e == nil || time.Until(e.Until) <= 0 {
		e = &Entry{Connection: c, Synced: true}
		k.Table[c.Key] = e
	}
	if !c.Template && e.Dest != c.Dest && c.Flags&conntable.FlagInactive != 0 {
		return // It is taken for the end of a connection that was replaced.
	}
	dest := e.Dest
	e.Connection, e.Until, e.Untouched = c, time.Now().Add(c.Timeout), true
	if c.Template {
		e.Dest = dest
	}
}

// Delete removes an entry as ipvs.Tap does, by injecting it with a timeout of a second.
func (k *Kernel) Delete(c conntable.Connection) error {
	k.Lock()
	defer k.Unlock()
	if err := k.Fail; err != nil {
		stall := k.Stall
		k.Unlock()
		time.Sleep(stall)
		k.Lock()
		return err
	}
	k.Deleted++
	if k.Keep > 0 {
		k.Keep--
		return nil
	}
	delete(k.Conns, c.Key)
	if c.Timeout = time.Second; c.Protocol == kernel.TCP && !c.Template {
		c.State, c.Flags = kernel.TCPClose, c.Flags|conntable.FlagInactive
	}
	k.receive(c)
	return nil
}

// Settle takes as long as lag says, and then fails as often as stuck says.
func (k *Kernel) Settle(ctx context.Context) error {
	k.Lock()
	defer k.Unlock()
	if lag := k.Lag; lag > 0 {
		k.Unlock()
		goesOn := task.Pause(ctx, lag)
		k.Lock()
		if !goesOn {
			return ctx.Err()
		}
	}
	k.LostDatagrams.Add(k.Finds)
	k.Finds = 0
	if k.Stuck > 0 {
		k.Stuck--
		return errors.New("the backup thread leaves it unread")
	}
	return nil
}

// Lost returns the number of lost datagrams.
func (k *Kernel) Lost() uint64 { return k.LostDatagrams.Load() }

// LagBy makes Settle take d.
func (k *Kernel) LagBy(d time.Duration) {
	k.Lock()
	defer k.Unlock()
	k.Lag = d
}

// Serve simulates a client's or server's packet on c.
func (k *Kernel) Serve(c conntable.Connection) {
	k.Lock()
	defer k.Unlock()
	synced := k.Table[c.Key] != nil && k.Table[c.Key].Synced
	k.Table[c.Key] = &Entry{Connection: c, Until: time.Now().Add(c.Timeout), Synced: synced}
}

// Vanish removes an entry without a report.
func (k *Kernel) Vanish(key conntable.Key) {
	k.Lock()
	defer k.Unlock()
	delete(k.Table, key)
}

// Entry returns the table's entry, unless it has expired.
func (k *Kernel) Entry(key conntable.Key) (Entry, bool) {
	k.Lock()
	defer k.Unlock()
	if e := k.Table[key]; e != nil && time.Until(e.Until) > 0 {
		return *e, true
	}
	return Entry{}, false
}

// Entries reads the table in slices, each as it is when its turn comes.
func (k *Kernel) Entries(pace func() error, fn func(*kernel.Entry)) error {
	k.Lock()
	for _, c := range k.Found {
		k.Table[c.Key] = &Entry{Connection: c, Until: time.Now().Add(c.Timeout), Synced: k.Synced[c.Key]}
	}
	k.Found = nil
	keys := slices.Collect(maps.Keys(k.Table))
	k.Unlock()
	for {
		if err := pace(); err != nil {
			return err
		}
		n := min(Slice, len(keys))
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
func (k *Kernel) read(keys []conntable.Key) (some []kernel.Entry, slow time.Duration) {
	k.Lock()
	for _, key := range keys {
		e := k.Table[key]
		if e == nil {
			continue
		}
		left := time.Until(e.Until).Truncate(time.Second)
		if left <= 0 {
			delete(k.Table, key)
			continue
		}
		entry := kernel.Entry{Connection: e.Connection, Remaining: left, Synced: e.Synced, Torn: k.Torn}
		if e.Untouched && !e.Template { // Every source lists the state's full timeout.
			entry.Timeout = max(e.Timeout, kernel.DefaultTimeout(e.Protocol, e.State))
		}
		some = append(some, entry)
	}
	during, slow := k.During, k.Slow
	k.Unlock()
	if during != nil {
		during()
	}
	return some, slow
}

// Slice is the number of entries in one read.
const Slice = 60

// Services returns the real servers.
func (k *Kernel) Services() (kernel.Services, error) {
	k.Lock()
	defer k.Unlock()
	s := kernel.Services{Targets: maps.Clone(k.Targets), Connections: len(k.Conns), Flushes: k.Flushes, Drops: k.Drops, Persistent: k.Persistent}
	for t := range k.Targets {
		s.Items = append(s.Items, peer.ServiceItem{Name: t.ItemName()})
	}
	slices.SortFunc(s.Items, func(a, b peer.ServiceItem) int { return strings.Compare(a.Name, b.Name) })
	if k.Flushes {
		s.Entries = map[kernel.Target]kernel.Entries{}
		for _, e := range k.Table {
			if time.Until(e.Until) > 0 {
				t := kernel.Target{Virtual: e.Virtual, Protocol: e.Protocol, Dest: e.Dest}
				n := s.Entries[t]
				if n.All++; kernel.CountsActive(&e.Connection) {
					n.Active++
				}
				s.Entries[t] = n
			}
		}
	}
	return s, nil
}

// DeleteServers removes real servers. With Flushes it also removes their entries, and
// returns them.
func (k *Kernel) DeleteServers(targets ...kernel.Target) (flushed []conntable.Connection) {
	k.Forget(targets...)
	k.Lock()
	defer k.Unlock()
	for key, e := range k.Table {
		if k.Flushes && slices.Contains(targets, kernel.Target{Virtual: e.Virtual, Protocol: e.Protocol, Dest: e.Dest}) {
			flushed = append(flushed, e.Connection)
			delete(k.Table, key)
		}
	}
	return flushed
}

// Learn adds real servers to the services.
func (k *Kernel) Learn(targets ...kernel.Target) {
	k.Lock()
	defer k.Unlock()
	for _, t := range targets {
		k.Targets[t] = struct{}{}
	}
}

// Forget removes real servers.
func (k *Kernel) Forget(targets ...kernel.Target) {
	k.Lock()
	defer k.Unlock()
	for _, t := range targets {
		delete(k.Targets, t)
	}
}

// Stats returns the result of the hook, if there is one.
func (k *Kernel) Stats() kernel.Stats {
	k.Lock()
	hook := k.OnStats
	k.Unlock()
	if hook != nil {
		return hook()
	}
	return kernel.Stats{Source: "fake"}
}

// Get returns a connection as it was last injected.
func (k *Kernel) Get(key conntable.Key) (conntable.Connection, bool) {
	k.Lock()
	defer k.Unlock()
	c, ok := k.Conns[key]
	return c, ok
}

// Len returns how many connections were injected and not deleted.
func (k *Kernel) Len() int {
	k.Lock()
	defer k.Unlock()
	return len(k.Conns)
}

// Injections returns how many records were injected.
func (k *Kernel) Injections() int {
	k.Lock()
	defer k.Unlock()
	return k.Injected
}
