package engine

import (
	"testing"
	"testing/synctest"
	"time"

	"saru/conntable"
	"saru/internal/syncd/source"
	"saru/ipvs/usersync"
)

// A fakeTable is a kernel's table to be dumped.
type fakeTable map[conntable.Key]usersync.Record

func (f fakeTable) Dump(fn func(*usersync.Record) error) error {
	for _, r := range f {
		if err := fn(&r); err != nil {
			return err
		}
	}
	return nil
}

func (f fakeTable) Find(c *conntable.Connection) (usersync.Record, bool, error) {
	r, ok := f[c.Key]
	return r, ok && string(r.PEData) == string(c.PEData), nil
}

func (f fakeTable) put(r *usersync.Record) { f[r.Key] = *r }

func TestReconcileRepairsMirrorAndKernelAfterLostEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := startTwoNodes(t, 105)
		est := func(i int) conntable.Connection { return tcp(i, established, 900*time.Second) }
		ours, changed, ended, theirs, adopted, stale, missed := est(0), est(2), est(4), est(6), est(8), est(10), est(12)
		for _, c := range []conntable.Connection{ours, changed, ended} {
			a.reportEvent(usersync.KindNew, c)
		}
		for _, c := range []conntable.Connection{theirs, adopted, stale} {
			b.reportEvent(usersync.KindNew, c)
		}
		time.Sleep(100 * time.Millisecond)
		told := b.kernel.Injections()

		// Then a loses all events for a while.
		k := fakeTable{}
		injected := func(c conntable.Connection) {
			r := a.newEvent(usersync.KindNone, c)
			r.Packets, r.Flags = 0, r.Flags|conntable.FlagSync
			k.put(r)
		}
		k.put(a.newEvent(usersync.KindNone, ours))
		injected(theirs)
		old := stale
		old.State = synRecv
		injected(old)
		time.Sleep(time.Second)
		changed.State, changed.Timeout = finWait, 120*time.Second
		adopted.State, adopted.Timeout = finWait, 120*time.Second
		for _, c := range []conntable.Connection{changed, adopted, missed} {
			k.put(a.newEvent(usersync.KindNone, c))
		}
		time.Sleep(100 * time.Millisecond)

		out, err := a.Reconcile(k, false)
		must(t, err)
		if want := (source.ReconcileResult{KernelEntries: 6, UpdatesAnnounced: 3, ConnsEnded: 1, ConnsReinjected: 1}); out != want {
			t.Errorf("found %+v, want %+v", out, want)
		}
		time.Sleep(100 * time.Millisecond)
		for _, c := range []conntable.Connection{changed, adopted, missed} {
			if got, _ := b.kernel.LastInjected(c.Key); got.State != c.State {
				t.Errorf("b's kernel has %+v, want %+v", got, c)
			}
		}
		if _, there := b.kernel.LastInjected(ended.Key); there {
			t.Error("b's kernel still has the connection that ended")
		}
		if n := b.kernel.Injections() - told; n != 3 {
			t.Errorf("b's kernel was told %d times, want 3", n)
		}
		if got, ok := a.kernel.LastInjected(stale.Key); !ok || got.State != established {
			t.Errorf("a's kernel was told %+v, %v, want what b told", got, ok)
		}
		// With reinjectAll, the peers' untouched entries are injected again, so that they
		// report their first packet.
		if out, err = a.Reconcile(k, true); err != nil || out.ConnsReinjected != 2 || out.UpdatesAnnounced != 0 {
			t.Errorf("marking: %+v, %v", out, err)
		}
	})
}

// A lateTable has entries that were added after the dump had passed their place.
type lateTable struct{ fakeTable }

func (lateTable) Dump(func(*usersync.Record) error) error { return nil }

// An entry that a dump missed is looked up before its end is announced. The lookup of
// a SIP call needs its call id.
func TestEntryMissedByDumpIsNotEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, _ := startTwoNodes(t, 108)
		call := template("10.1.0.9", realA)
		call.PEName, call.PEData = "sip", []byte("call 1")
		k := lateTable{fakeTable{}}
		for _, c := range []conntable.Connection{call, tcp(1, established, 900*time.Second)} {
			r := a.newEvent(usersync.KindNew, c)
			a.HandleEvent(r)
			k.put(a.newEvent(usersync.KindNone, c))
		}
		time.Sleep(time.Second)
		if out, err := a.Reconcile(k, false); err != nil || out.ConnsEnded != 0 || out.UpdatesAnnounced != 0 {
			t.Errorf("%+v, %v", out, err)
		}
		clear(k.fakeTable)
		if out, err := a.Reconcile(k, false); err != nil || out.ConnsEnded != 2 {
			t.Errorf("both are gone now: %+v, %v", out, err)
		}
	})
}

// A dumpFunc is a table without lookups.
type dumpFunc func(fn func(*usersync.Record) error) error

func (d dumpFunc) Dump(fn func(*usersync.Record) error) error { return d(fn) }

func TestMissingEntryEndsOnlyAfterSecondTableDump(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := startTwoNodes(t, 109)
		ended, overlooked, reopened := tcp(1, established, time.Hour), tcp(2, established, time.Hour), tcp(3, established, time.Hour)
		for _, c := range []conntable.Connection{ended, overlooked, reopened} {
			a.reportEvent(usersync.KindNew, c)
		}
		time.Sleep(time.Second)
		dumps := 0
		_, err := a.Reconcile(dumpFunc(func(fn func(*usersync.Record) error) error {
			if dumps++; dumps == 1 {
				return nil
			}
			reopened.State = synRecv
			a.reportEvent(usersync.KindNew, reopened)
			return fn(a.newEvent(usersync.KindNone, overlooked))
		}), false)
		must(t, err)
		time.Sleep(time.Second)
		for key, want := range map[conntable.Key]bool{ended.Key: false, overlooked.Key: true, reopened.Key: true} {
			if _, there := b.kernel.LastInjected(key); there != want {
				t.Errorf("the peer has %v: %v, want %v", key, there, want)
			}
		}
	})
}
