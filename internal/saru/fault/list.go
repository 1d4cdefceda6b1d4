package fault

import (
	"fmt"
	"net/netip"
	"strings"

	"saru/internal/base/printable"
)

// Names is a list of hosts or services. It is a string because detectors compare faults with ==.
type Names string

// NewNames returns the list of the names that are not empty.
func NewNames(names ...string) Names { return Names(strings.Join(names, "\n")) }

// Slice returns the names.
func (n Names) Slice() []string {
	return strings.FieldsFunc(string(n), func(r rune) bool { return r == '\n' })
}

// maxListedNames is how many names a fault's text lists.
const maxListedNames = 3

// List words count things for a fault's text, as in "a, b and 7 more". names begins with the
// first of them.
func List(names []string, count int) string {
	names = SelectListed(names, count)
	switch {
	case len(names) == 0:
		return fmt.Sprint(count)
	case count > len(names):
		return printable.JoinFirst(names, count)
	case len(names) == 1:
		return names[0]
	}
	return strings.Join(names[:len(names)-1], ", ") + " and " + names[len(names)-1]
}

// SelectListed returns the names that List spells out.
func SelectListed(names []string, count int) []string {
	if count > min(len(names), maxListedNames) {
		return names[:min(len(names), maxListedNames-1)]
	}
	return names
}

// ListServiceAddrs returns the addresses of the services that List spells out. A service's label is
// like "tcp 10.9.0.100:80", or like "fwm 7" if it has no address.
func ListServiceAddrs(labels []string, count int) Names {
	var addrs []string
	for _, label := range SelectListed(labels, count) {
		_, text, _ := strings.Cut(label, " ")
		if _, err := netip.ParseAddrPort(text); err == nil {
			addrs = append(addrs, text)
		}
	}
	return NewNames(addrs...)
}
