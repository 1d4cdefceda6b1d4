package nl

import (
	"errors"

	"github.com/vishvananda/netlink"
)

// maxListAttempts is how often a netlink dump is tried if the kernel keeps interrupting it.
const maxListAttempts = 10

// ListConsistently calls list until the kernel does not interrupt it. After a few
// attempts it returns the last result, which nearly always has the unchanged entries.
//
// The kernel sends a long list of links, addresses or routes in parts. After a change
// between two parts it marks the list as interrupted: an entry may be missing or
// repeated. That is common on hosts of containers, and no reason to fail.
func ListConsistently[T any](list func() ([]T, error)) (all []T, err error) {
	for range maxListAttempts {
		if all, err = list(); !errors.Is(err, netlink.ErrDumpInterrupted) {
			return all, err
		}
	}
	return all, nil
}
