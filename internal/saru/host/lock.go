package host

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
)

// lockName is the name of an abstract socket. Like saru's tables and addresses, such a name belongs to
// the network namespace. The kernel frees it when the process ends. Any user can take a name, so the
// lock is every socket of root or of this user whose name begins so. Release 0.5.0 knows only this one.
const lockName = "saru-director"

var errSecondSaru = errors.New("another saru serves virtual IPs on this machine, and a second one would remove them; " +
	"stop it first ('ss -xap | grep saru-director' names it), or run this one on another machine or in a network namespace of its own")

// Lock keeps any further saru from starting in this network namespace, until unlock is called. A saru
// that starts takes all of saru's kernel state for the leftovers of a crash.
//
// A process without kernel state has nothing to protect, and only checks the lock. So one machine can
// be the witness of several clusters.
func Lock(hasKernelState bool) (unlock func(), _ error) {
	ownName, isNameTaken := "", false
	if holder, err := net.Dial("unixgram", "@"+lockName); err == nil {
		holder.Close()
		isNameTaken = true
	}
	unlock = func() {}
	if hasKernelState {
		ownName = lockName
		lock, err := net.ListenPacket("unixgram", "@"+ownName)
		if errors.Is(err, unix.EADDRINUSE) {
			ownName += "-" + rand.Text()
			lock, err = net.ListenPacket("unixgram", "@"+ownName)
		}
		if err != nil {
			return nil, fmt.Errorf("take the lock against a second saru: %w", err)
		}
		unlock = func() { lock.Close() }
	}
	// Each saru binds before it looks, so of two that start together at least one sees the other.
	hasOther, err := hasOtherHolder(ownName)
	if err != nil {
		// A kernel without unix_diag does not tell whose the name is.
		hasOther = isNameTaken
	}
	if hasOther {
		unlock()
		return nil, errSecondSaru
	}
	return unlock, nil
}

func hasOtherHolder(ownName string) (found bool, _ error) {
	// These describe struct unix_diag_req and struct unix_diag_msg: see sock_diag(7).
	const (
		requestSize, statesOffset, showOffset, messageSize = 24, 4, 12, 16
		showName, showUID, attrName, attrUID               = 0x01, 0x40, 0, 7
	)
	request := make([]byte, requestSize)
	request[0] = unix.AF_UNIX
	binary.NativeEndian.PutUint32(request[statesOffset:], ^uint32(0))
	binary.NativeEndian.PutUint32(request[showOffset:], showName|showUID)
	err := nl.Dump(unix.NETLINK_SOCK_DIAG, unix.SOCK_DIAG_BY_FAMILY, request, func(m []byte) {
		attrs := m[min(messageSize, len(m)):]
		name, isAbstract := strings.CutPrefix(string(nl.FindAttr(attrs, attrName)), "\x00")
		if isAbstract && strings.HasPrefix(name, lockName) && name != ownName {
			user := int(nl.FindAttr(attrs, attrUID).Uint32())
			found = found || user == 0 || user == os.Geteuid()
		}
	})
	return found, err
}
