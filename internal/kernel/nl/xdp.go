package nl

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// ExplainXDPError explains why an interface refused an XDP program. For a BPF link the kernel
// returns only an errno.
func ExplainXDPError(err error, mtu int) string {
	switch {
	case errors.Is(err, unix.EBUSY), errors.Is(err, unix.EEXIST):
		return "it has one already, of another share or another tool"
	case errors.Is(err, unix.EOPNOTSUPP):
		return "its driver does not support XDP, or not with its present settings"
	}
	return fmt.Sprintf("its driver refuses (%v); the usual causes are the MTU (%d), LRO and too few queues", err, mtu)
}
