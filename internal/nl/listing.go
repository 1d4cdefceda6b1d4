// Package listing reads the kernel's lists of links, addresses and routes while
// others change them.
//
// The kernel sends a long list in parts. After a change between two parts it marks the
// list as interrupted: an entry may be missing or repeated. That is common on hosts of
// containers, and no reason to fail.
package nl

import (
	"errors"

	"github.com/vishvananda/netlink"
)

// readings is how often an interrupted list is read.
const readings = 10

// ListConsistently reads a list until it is not interrupted. After a few attempts it returns the
// last reading, which nearly always has the unchanged entries.
func ListConsistently[T any](list func() ([]T, error)) (all []T, err error) {
	for range readings {
		if all, err = list(); !errors.Is(err, netlink.ErrDumpInterrupted) {
			return all, err
		}
	}
	return all, nil
}
