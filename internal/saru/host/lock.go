package host

import (
	"errors"
	"fmt"
	"net"
	"syscall"
)

// lockAddr is the name of an abstract socket. Like saru's tables and addresses, such a name belongs to
// the network namespace. The kernel frees it when the process ends.
var lockAddr = &net.UnixAddr{Net: "unixgram", Name: "@saru-director"}

var errSecondSaru = errors.New("another saru serves virtual IPs on this machine, and a second one would remove them; " +
	"stop it first ('ss -xap | grep saru-director' names it), or run this one on another machine or in a network namespace of its own")

// Lock keeps any further saru from starting in this network namespace, until unlock is called. A saru
// that starts takes all of saru's kernel state for the leftovers of a crash.
//
// A process without kernel state has nothing to protect, and only checks the lock. So one machine can
// be the witness of several clusters.
func Lock(hasKernelState bool) (unlock func(), _ error) {
	if !hasKernelState {
		if holder, err := net.DialUnix(lockAddr.Net, nil, lockAddr); err == nil {
			holder.Close()
			return nil, errSecondSaru
		}
		return func() {}, nil
	}
	lock, err := net.ListenUnixgram(lockAddr.Net, lockAddr)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, errSecondSaru
	case err != nil:
		return nil, fmt.Errorf("take the lock against a second saru: %w", err)
	}
	return func() { lock.Close() }, nil
}
