package desired

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestDifferences(t *testing.T) {
	wanted := State{"b": "1", "a": "up", "c": "x"}
	found := State{"a": "down", "b": "1", "d": "y"}
	if got := Differences(wanted, found); !slices.Equal(got, []string{"a is down, must be up", "c is not there, must be x"}) {
		t.Errorf("%q", got)
	}
}

// A thing is what others change, and what can be restored, or not.
type thing struct {
	is      string
	stuck   bool
	unasked error
	looks   int
}

func (f *thing) Wanted() State { return State{"it": "right"} }

func (f *thing) Found() (State, error) {
	f.looks++
	return State{"it": f.is}, f.unasked
}

func (f *thing) Restore() error {
	if f.stuck {
		return errors.New("read-only")
	}
	f.is = "right"
	return nil
}

func (f *thing) String() string { return "thing" }

func TestLook(t *testing.T) {
	for _, c := range []struct {
		name  string
		thing thing
		want  Outcome
		fails bool
	}{
		{"right", thing{is: "right"}, Outcome{}, false},
		{"changed", thing{is: "wrong"}, Outcome{Restored: []string{"it is wrong, must be right"}}, false},
		{"stuck", thing{is: "wrong", stuck: true}, Outcome{Broken: []string{"it is wrong, must be right", "read-only"}}, false},
		{"the kernel does not answer", thing{is: "wrong", unasked: errors.New("no memory")}, Outcome{}, true},
	} {
		got, err := Reconcile(&c.thing)
		if (err != nil) != c.fails || !slices.Equal(got.Restored, c.want.Restored) || !slices.Equal(got.Broken, c.want.Broken) {
			t.Errorf("%s: %+v, %v", c.name, got, err)
		}
	}
}

// A Thing is looked at when something changes, and each second. However much
// changes, there are few looks; and each news is told once.
func TestKeep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &thing{is: "right"}
		var told []Outcome
		k := NewReconciler(func(_ Object, f Outcome) { told = append(told, f) }, f)
		go k.keep(t.Context(), f, k.wake[0])
		change := func(to func(), wake bool, after time.Duration) {
			time.Sleep(2 * rest)
			synctest.Wait()
			to()
			if wake {
				k.wake[0] <- struct{}{}
			}
			time.Sleep(after)
			synctest.Wait()
		}
		change(func() { f.is = "wrong" }, true, apart)
		if len(told) != 1 || len(told[0].Restored) != 1 {
			t.Fatalf("at a change: %+v", told)
		}
		change(func() { f.is = "wrong" }, false, every+rest)
		if len(told) != 2 {
			t.Fatalf("without one: %+v", told)
		}
		change(func() { f.is, f.stuck = "wrong", true }, true, 3*every)
		change(func() { f.stuck = false; f.is = "right" }, true, 3*every)
		if len(told) != 4 || len(told[2].Broken) == 0 || len(told[3].Broken)+len(told[3].Restored) != 0 {
			t.Fatalf("broken, and right again: %+v", told)
		}
		before := f.looks
		for end := time.Now().Add(time.Second); time.Now().Before(end); time.Sleep(time.Millisecond) {
			select {
			case k.wake[0] <- struct{}{}:
			default:
			}
		}
		if n := f.looks - before; n > int(time.Second/apart)+2 {
			t.Errorf("%d looks in a second of changes", n)
		}
	})
}

type alarmed struct {
	thing
	alarm chan struct{}
}

func (a *alarmed) Alarm() <-chan struct{} { return a.alarm }

// An alarm has a Thing restored at once, also right after it was restored before.
func TestAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := &alarmed{thing{is: "wrong"}, make(chan struct{}, 1)}
		go NewReconciler(func(Object, Outcome) {}, a).keep(t.Context(), a, nil)
		for range 3 {
			synctest.Wait()
			if a.is != "right" {
				t.Fatal("not restored")
			}
			a.is = "wrong"
			a.alarm <- struct{}{}
		}
	})
}
