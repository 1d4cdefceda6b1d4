package desired

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
)

// A State describes the parts of an Object, either as they should be or as they are. It maps
// each part's name, such as a sysctl's key, to its value as text.
type State map[string]string

// AbsentText stands in messages for the value of a part that a State lacks.
const AbsentText = "not there"

// Differences describes the entries of wanted that differ in found, sorted by name. It
// ignores other entries of found.
func Differences(wanted, found State) (all []string) {
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		if found[name] != wanted[name] {
			all = append(all, fmt.Sprintf("%s is %s, must be %s", name, cmp.Or(found[name], AbsentText), wanted[name]))
		}
	}
	return all
}

// An Object is a piece of state that a daemon needs in the kernel, such as a table or a set of
// sysctls. Exported packages return and implement Objects, so the names of the methods must
// not change.
type Object interface {
	// Wanted returns the desired state.
	Wanted() State
	// Found returns the actual state. After an error the state is unknown.
	Found() (State, error)
	// Restore establishes the desired state. It is idempotent.
	Restore() error
	// String names the Object in the log.
	String() string
}

// An Outcome is the result of Reconcile. The zero Outcome means that nothing differed.
type Outcome struct {
	// RepairedDifferences lists the differences that were repaired.
	RepairedDifferences []string
	// RemainingDifferences lists the differences that remain after Restore.
	RemainingDifferences []string
	// Err is the error of Restore if differences remain. Its text is also the last element of
	// RemainingDifferences.
	Err error
}

// Reconcile compares obj with the kernel, restores it if it differs, and compares again.
func Reconcile(obj Object) (outcome Outcome, err error) {
	before, err := findDifferences(obj)
	if err != nil || len(before) == 0 {
		return outcome, err
	}
	restoreErr := obj.Restore()
	after, err := findDifferences(obj)
	switch {
	case err != nil:
		return outcome, err
	case len(after) == 0:
		outcome.RepairedDifferences = before
	default:
		outcome.RemainingDifferences, outcome.Err = after, restoreErr
		if restoreErr != nil {
			outcome.RemainingDifferences = append(outcome.RemainingDifferences, restoreErr.Error())
		}
	}
	return outcome, nil
}

func findDifferences(obj Object) ([]string, error) {
	found, err := obj.Found()
	if err != nil {
		return nil, fmt.Errorf("%v: %w", obj, err)
	}
	return Differences(obj.Wanted(), found), nil
}
