package engine

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/rawsys"
)

// A poller waits until one of several descriptors is readable. It hands an epoll
// descriptor to Go's own poller. A blocking system call, or a timer of Go, would wake
// the runtime's monitor: see package rawsys.
type poller struct {
	fd    int // of file
	file  *os.File
	conn  syscall.RawConn
	timer int // a timerfd, readable from until on
	until time.Duration
	ready func(fd uintptr) bool
}

func newPoller(fds ...int) (*poller, error) {
	ep, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("epoll: %w", err)
	}
	// Only then os.File hands it to the poller.
	if err := unix.SetNonblock(ep, true); err != nil {
		unix.Close(ep)
		return nil, fmt.Errorf("epoll: %w", err)
	}
	w := &poller{fd: ep, file: os.NewFile(uintptr(ep), "epoll")}
	if w.timer, err = unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK); err != nil {
		return nil, errors.Join(fmt.Errorf("timerfd: %w", err), w.file.Close())
	}
	for _, fd := range append([]int{w.timer}, fds...) {
		if err := unix.EpollCtl(ep, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(fd)}); err != nil {
			return nil, errors.Join(fmt.Errorf("epoll: %w", err), w.close())
		}
	}
	if w.conn, err = w.file.SyscallConn(); err != nil {
		return nil, errors.Join(err, w.close())
	}
	w.ready = func(fd uintptr) bool {
		ready, err := rawsys.HasEpollEvent(int(fd))
		return ready || err != nil && !errors.Is(err, unix.EINTR)
	}
	return w, nil
}

// wait returns when something can be read, and at the latest at a time.
func (w *poller) wait(now, until time.Duration) error {
	if until <= now {
		return nil
	}
	if until != w.until { // setting a timer is dear in a virtual machine
		w.until = until
		if err := unix.TimerfdSettime(w.timer, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(until - now))}, nil); err != nil {
			return fmt.Errorf("wait: %w", err)
		}
	}
	if err := w.conn.Read(w.ready); err != nil {
		return fmt.Errorf("wait: %w", err)
	}
	return nil
}

func (w *poller) close() error { return errors.Join(w.file.Close(), unix.Close(w.timer)) }
