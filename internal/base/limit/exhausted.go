package limit

import (
	"errors"
	"slices"
	"syscall"
)

var resourceExhaustionErrors = []syscall.Errno{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ENOBUFS}

// IsResourceExhausted reports whether err means a lack of descriptors or memory. Such an error
// says nothing about the link, peer or daemon that was queried.
func IsResourceExhausted(err error) bool {
	return slices.ContainsFunc(resourceExhaustionErrors, func(e syscall.Errno) bool { return errors.Is(err, e) })
}
