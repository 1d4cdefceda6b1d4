package fault

import (
	"fmt"
	"strings"

	"saru/internal/base/printable"
)

// maxListedNames is how many names a fault's text lists.
const maxListedNames = 3

// List words count things for a fault's text, as in "a, b and 7 more". names begins with the
// first of them.
func List(names []string, count int) string {
	switch {
	case len(names) == 0:
		return fmt.Sprint(count)
	case count > min(len(names), maxListedNames):
		return printable.JoinFirst(names[:min(len(names), maxListedNames-1)], count)
	case len(names) == 1:
		return names[0]
	}
	return strings.Join(names[:len(names)-1], ", ") + " and " + names[len(names)-1]
}
