package desired

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
)

// A State maps the names of kernel objects to their wanted or actual condition.
type State map[string]string

// Absent is the condition of an object that a State does not name.
const Absent = "not there"

// Differences describes the entries of wanted that differ in found, sorted by name. It
// ignores other entries of found.
func Differences(wanted, found State) (all []string) {
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		if found[name] != wanted[name] {
			all = append(all, fmt.Sprintf("%s is %s, must be %s", name, cmp.Or(found[name], Absent), wanted[name]))
		}
	}
	return all
}

// A Object is something that a daemon needs in the kernel.
type Object interface {
	// Wanted returns the desired state.
	Wanted() State
	// Found returns the actual state. After an error the state is unknown.
	Found() (State, error)
	// Restore establishes the desired state. It is idempotent.
	Restore() error
	// String names it in the log.
	String() string
}

// A Outcome is the result of Look. The zero Finding means that nothing differed.
type Outcome struct {
	Restored []string // differed, and was repaired
	Broken   []string // differs, and cannot be restored
	Err      error    // of Restore, if it failed; Broken ends with its text
}

// Reconcile compares t with the kernel, restores it if it differs, and compares again.
func Reconcile(t Object) (f Outcome, err error) {
	was, err := compare(t)
	if err != nil || len(was) == 0 {
		return f, err
	}
	failed := t.Restore()
	is, err := compare(t)
	switch {
	case err != nil:
		return f, err
	case len(is) == 0:
		f.Restored = was
	default:
		f.Broken, f.Err = is, failed
		if failed != nil {
			f.Broken = append(f.Broken, failed.Error())
		}
	}
	return f, nil
}

func compare(t Object) ([]string, error) {
	found, err := t.Found()
	if err != nil {
		return nil, fmt.Errorf("%v: %w", t, err)
	}
	return Differences(t.Wanted(), found), nil
}
