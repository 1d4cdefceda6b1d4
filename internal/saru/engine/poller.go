package engine

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/rawsys"
)

// A poller waits until one of several descriptors is readable. It hands an epoll
// descriptor to Go's own poller. A blocking system call, or a timer of Go, would wake
// the runtime's monitor: see package rawsys.
type poller struct {
	file *os.File
	conn syscall.RawConn
	// timerFD is a timerfd that becomes readable at deadline.
	timerFD    int
	deadline   time.Duration
	isReadable func(fd uintptr) bool
}

func newPoller(fds ...int) (*poller, error) {
	ep, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("epoll: %w", err)
	}
	// os.File hands only non-blocking descriptors to Go's poller.
	if err := unix.SetNonblock(ep, true); err != nil {
		unix.Close(ep)
		return nil, fmt.Errorf("epoll: %w", err)
	}
	p := &poller{file: os.NewFile(uintptr(ep), "epoll")}
	if p.timerFD, err = unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK); err != nil {
		return nil, errors.Join(fmt.Errorf("timerfd: %w", err), p.file.Close())
	}
	for _, fd := range append([]int{p.timerFD}, fds...) {
		if err := unix.EpollCtl(ep, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(fd)}); err != nil {
			return nil, errors.Join(fmt.Errorf("epoll: %w", err), p.close())
		}
	}
	if p.conn, err = p.file.SyscallConn(); err != nil {
		return nil, errors.Join(err, p.close())
	}
	p.isReadable = func(fd uintptr) bool {
		ready, err := rawsys.HasEpollEvent(int(fd))
		return ready || err != nil && !errors.Is(err, unix.EINTR)
	}
	return p, nil
}

// wait returns when a descriptor is readable, or at the time until.
func (p *poller) wait(now, until time.Duration) error {
	if until <= now {
		return nil
	}
	// Setting a timer is expensive in a virtual machine.
	if until != p.deadline {
		p.deadline = until
		if err := unix.TimerfdSettime(p.timerFD, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(until - now))}, nil); err != nil {
			return fmt.Errorf("wait: %w", err)
		}
	}
	if err := p.conn.Read(p.isReadable); err != nil {
		return fmt.Errorf("wait: %w", err)
	}
	return nil
}

func (p *poller) close() error { return errors.Join(p.file.Close(), unix.Close(p.timerFD)) }
