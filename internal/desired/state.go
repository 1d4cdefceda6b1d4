package desired

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
)

// A State says how things are in the kernel, or must be, by their names.
type State map[string]string

// Absent is how something is that a State does not name.
const Absent = "not there"

// Differences says what of wanted is not so in found, in the order of the names.
// What else is found does not matter.
func Differences(wanted, found State) (all []string) {
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		if found[name] != wanted[name] {
			all = append(all, fmt.Sprintf("%s is %s, must be %s", name, cmp.Or(found[name], Absent), wanted[name]))
		}
	}
	return all
}

// A Thing is something that a daemon needs in the kernel.
type Thing interface {
	// Wanted is how it must be.
	Wanted() State
	// Found is how it is. An error says that the kernel could not be asked, and
	// nothing of the Thing.
	Found() (State, error)
	// Restore makes it as it must be. It may be called when it is so already.
	Restore() error
	// String names it in the log.
	String() string
}

// A Finding is what came of one look at a Thing. The zero Finding: all was as it
// must be.
type Finding struct {
	Restored []string // differed, and does no more
	Broken   []string // differs, and cannot be restored
	Err      error    // of Restore, if it failed; Broken ends with its text
}

// Look compares t with the kernel, restores it if it differs, and compares again.
func Look(t Thing) (f Finding, err error) {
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

func compare(t Thing) ([]string, error) {
	found, err := t.Found()
	if err != nil {
		return nil, fmt.Errorf("%v: %w", t, err)
	}
	return Differences(t.Wanted(), found), nil
}
