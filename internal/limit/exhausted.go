package limit

import (
	"errors"
	"slices"
	"syscall"
)

var exhaustionErrors = []syscall.Errno{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ENOBUFS}

// IsExhausted reports whether err means a lack of descriptors or memory. Such an error
// says nothing about the link, peer or daemon that was queried.
func IsExhausted(err error) bool {
	return slices.ContainsFunc(exhaustionErrors, func(e syscall.Errno) bool { return errors.Is(err, e) })
}
