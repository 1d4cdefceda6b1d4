package engine

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/rawsys"
)

// A poller waits until one of several descriptors is readable. It hands an epoll
// descriptor to Go's own poller. A blocking system call, or a timer of Go, would wake
// the runtime's monitor: see package rawsys.
type poller struct {
	file    *os.File
	conn    syscall.RawConn
	epollFD int
	// timerFD is a timerfd that becomes readable at deadline.
	timerFD  int
	deadline time.Duration
	// endsWait is checkEndOfWait, whose method value would allocate. hasSlept is its state.
	endsWait func(fd uintptr) bool
	hasSlept bool
}

// maxPolledFDs has room for the timer, the queue of calls, three paths and the link's checker.
const maxPolledFDs = 8

// readableFDs lists the descriptors that were readable at one moment.
type readableFDs struct {
	events [maxPolledFDs]unix.EpollEvent
	count  int
	// isIncomplete is set if others may have been readable too.
	isIncomplete bool
}

func (r *readableFDs) has(fd int) bool {
	return r.isIncomplete || slices.ContainsFunc(r.events[:r.count], func(e unix.EpollEvent) bool { return int(e.Fd) == fd })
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
	p := &poller{file: os.NewFile(uintptr(ep), "epoll"), epollFD: ep}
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
	p.endsWait = p.checkEndOfWait
	return p, nil
}

// findReadable never blocks. One system call here saves one for each socket that has nothing.
func (p *poller) findReadable() (r readableFDs) {
	count, err := rawsys.PollEpoll(p.epollFD, r.events[:])
	r.count = count
	r.isIncomplete = err != nil || count == len(r.events)
	return r
}

// checkEndOfWait is called by Go's poller before it sleeps, and again when it has seen an event.
func (p *poller) checkEndOfWait(uintptr) bool {
	if p.hasSlept {
		return true
	}
	p.hasSlept = true
	r := p.findReadable()
	return r.count > 0 || r.isIncomplete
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
	p.hasSlept = false
	if err := p.conn.Read(p.endsWait); err != nil {
		return fmt.Errorf("wait: %w", err)
	}
	return nil
}

func (p *poller) close() error { return errors.Join(p.file.Close(), unix.Close(p.timerFD)) }
