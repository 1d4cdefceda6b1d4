package desired

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestDifferencesListsWantedEntriesSorted(t *testing.T) {
	wanted := State{"b": "1", "a": "up", "c": "x"}
	found := State{"a": "down", "b": "1", "d": "y"}
	if got := Differences(wanted, found); !slices.Equal(got, []string{"a is down, must be up", "c is not there, must be x"}) {
		t.Errorf("%q", got)
	}
}

// A fakeObject is an Object whose state the test changes. Restore fails while readOnly is set.
type fakeObject struct {
	state    string
	readOnly bool
	readErr  error
	reads    int
}

func (f *fakeObject) Wanted() State { return State{"it": "right"} }

func (f *fakeObject) Found() (State, error) {
	f.reads++
	return State{"it": f.state}, f.readErr
}

func (f *fakeObject) Restore() error {
	if f.readOnly {
		return errors.New("read-only")
	}
	f.state = "right"
	return nil
}

func (f *fakeObject) String() string { return "thing" }

func TestReconcileRepairsOrReportsDifferences(t *testing.T) {
	for _, c := range []struct {
		name  string
		thing fakeObject
		want  Outcome
		fails bool
	}{
		{"right", fakeObject{state: "right"}, Outcome{}, false},
		{"changed", fakeObject{state: "wrong"}, Outcome{RepairedDifferences: []string{"it is wrong, must be right"}}, false},
		{"stuck", fakeObject{state: "wrong", readOnly: true}, Outcome{RemainingDifferences: []string{"it is wrong, must be right", "read-only"}}, false},
		{"the kernel does not answer", fakeObject{state: "wrong", readErr: errors.New("no memory")}, Outcome{}, true},
	} {
		got, err := Reconcile(&c.thing)
		if (err != nil) != c.fails || !slices.Equal(got.RepairedDifferences, c.want.RepairedDifferences) || !slices.Equal(got.RemainingDifferences, c.want.RemainingDifferences) {
			t.Errorf("%s: %+v, %v", c.name, got, err)
		}
	}
}

// An Object is compared at each change in the kernel, and once a second. However much changes,
// the number of comparisons is bounded. Each new outcome is reported once.
func TestReconcilerRepairsPromptlyAtBoundedRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeObject{state: "right"}
		var reports []Outcome
		// The test holds the lock except while it sleeps.
		locked := &lockedObject{Object: f}
		locked.mu.Lock()
		defer locked.mu.Unlock()
		sleep := func(d time.Duration) {
			locked.mu.Unlock()
			defer locked.mu.Lock()
			time.Sleep(d)
			synctest.Wait()
		}
		k := NewReconciler(func(_ Object, o Outcome) {
			locked.mu.Lock()
			defer locked.mu.Unlock()
			reports = append(reports, o)
		}, locked)
		go k.keepReconciling(t.Context(), locked, k.wakeChannels[0])
		change := func(to func(), wake bool, after time.Duration) {
			sleep(2 * pauseAfterRestore)
			to()
			if wake {
				k.wakeChannels[0] <- struct{}{}
			}
			sleep(after)
		}
		change(func() { f.state = "wrong" }, true, minComparisonPause)
		if len(reports) != 1 || len(reports[0].RepairedDifferences) != 1 {
			t.Fatalf("at a change: %+v", reports)
		}
		change(func() { f.state = "wrong" }, false, compareInterval+pauseAfterRestore)
		if len(reports) != 2 {
			t.Fatalf("without one: %+v", reports)
		}
		change(func() { f.state, f.readOnly = "wrong", true }, true, 3*compareInterval)
		change(func() { f.readOnly = false; f.state = "right" }, true, 3*compareInterval)
		if len(reports) != 4 || len(reports[2].RemainingDifferences) == 0 || len(reports[3].RemainingDifferences)+len(reports[3].RepairedDifferences) != 0 {
			t.Fatalf("broken, and right again: %+v", reports)
		}
		before := f.reads
		for end := time.Now().Add(time.Second); time.Now().Before(end); sleep(time.Millisecond) {
			select {
			case k.wakeChannels[0] <- struct{}{}:
			default:
			}
		}
		if n := f.reads - before; n > int(time.Second/minComparisonPause)+2 {
			t.Errorf("%d looks in a second of changes", n)
		}
	})
}

// A lockedObject lets a test change an Object while a Reconciler runs.
type lockedObject struct {
	Object
	mu sync.Mutex
}

func (l *lockedObject) Found() (State, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.Object.Found()
}

func (l *lockedObject) Restore() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.Object.Restore()
}

type fakeAlarmingObject struct {
	fakeObject
	alarm chan struct{}
}

func (a *fakeAlarmingObject) Alarm() <-chan struct{} { return a.alarm }

// An alarm makes the Reconciler restore an Object at once, even right after an earlier repair.
func TestAlarmTriggersImmediateRepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := &fakeAlarmingObject{fakeObject{state: "wrong"}, make(chan struct{}, 1)}
		go NewReconciler(func(Object, Outcome) {}, a).keepReconciling(t.Context(), a, nil)
		for range 3 {
			synctest.Wait()
			if a.state != "right" {
				t.Fatal("not restored")
			}
			a.state = "wrong"
			a.alarm <- struct{}{}
		}
	})
}
