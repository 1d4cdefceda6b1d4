package nl

import (
	"errors"
	"sync"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/rawsys"
)

// dumpBufferSize is the most that the kernel sends in one piece of a dump.
const dumpBufferSize = 32 << 10

// dumpBuffers keeps the dumps of each second from causing garbage collections.
var dumpBuffers = sync.Pool{New: func() any { return new([dumpBufferSize]byte) }}

var errMalformedDump = errors.New("malformed netlink message")

// Dump requests a dump, and calls visit with the body of each message. visit must not keep it.
func Dump(protocol int, kind uint16, body []byte, visit func(body []byte)) error {
	return Query(protocol, kind, unix.NLM_F_DUMP, body, visit)
}

// Query is like Dump. flags must make the kernel mark its answer's end, as NLM_F_ACK does.
func Query(protocol int, kind, flags uint16, body []byte, visit func(body []byte)) error {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, protocol)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	request, start := BeginMessage(nil, Header{Type: kind, Flags: unix.NLM_F_REQUEST | flags})
	request = EndMessage(append(request, body...), start)
	// The kernel walks its whole table in these calls, which must not keep heartbeats waiting.
	return rawsys.RunWithoutRealTime(func() error {
		if err := unix.Sendto(fd, request, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
			return err
		}
		buf := dumpBuffers.Get().(*[dumpBufferSize]byte)
		defer dumpBuffers.Put(buf)
		for {
			n, err := unix.Read(fd, buf[:])
			if errors.Is(err, unix.EINTR) {
				continue
			} else if err != nil {
				return err
			}
			if isLast, err := visitMessages(buf[:n], visit); isLast || err != nil {
				return err
			}
		}
	})
}

// visitMessages visits the messages of one piece, and reports whether it ends the dump.
func visitMessages(piece []byte, visit func(body []byte)) (isLast bool, _ error) {
	for len(piece) > 0 {
		h, body, rest, ok := CutMessage(piece)
		if !ok {
			return true, errMalformedDump
		}
		if h.Type == unix.NLMSG_DONE || h.Type == unix.NLMSG_ERROR {
			if code := int32(AttrValue(body).Uint32()); code < 0 {
				return true, unix.Errno(-code)
			}
			return true, nil
		}
		visit(body)
		piece = rest
	}
	return false, nil
}
