package rawsys

import (
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

func syscallResult(n, _ uintptr, errno unix.Errno) (int, error) {
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}

// Read is read(2).
func Read(fd int, b []byte) (int, error) {
	return syscallResult(unix.RawSyscall(unix.SYS_READ, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b))))
}

// Write is write(2).
func Write(fd int, b []byte) (int, error) {
	return syscallResult(unix.RawSyscall(unix.SYS_WRITE, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b))))
}

// Send is send(2).
func Send(fd int, b []byte) error { return sendTo(fd, b, nil, 0) }

// SendTo is sendto(2).
func SendTo[A unix.RawSockaddrInet4 | unix.RawSockaddrLinklayer](fd int, b []byte, to *A) error {
	return sendTo(fd, b, unsafe.Pointer(to), unsafe.Sizeof(*to))
}

func sendTo(fd int, b []byte, to unsafe.Pointer, size uintptr) error {
	_, err := syscallResult(unix.RawSyscall6(unix.SYS_SENDTO, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)),
		unix.MSG_DONTWAIT, uintptr(to), size))
	return err
}

// PollEpoll is an epoll_wait(2) that does not wait. It returns the number of events.
func PollEpoll(epoll int, events []unix.EpollEvent) (int, error) {
	return syscallResult(unix.RawSyscall6(unix.SYS_EPOLL_PWAIT, uintptr(epoll), uintptr(unsafe.Pointer(unsafe.SliceData(events))), uintptr(len(events)), 0, 0, 0))
}

// ReadClock is clock_gettime(2). It returns 0 for an unknown clock.
func ReadClock(id int32) time.Duration {
	var t unix.Timespec
	_, _, _ = unix.RawSyscall(unix.SYS_CLOCK_GETTIME, uintptr(id), uintptr(unsafe.Pointer(&t)), 0)
	return time.Duration(t.Nano())
}

// KernelRelease returns what "uname -r" prints, for messages. It makes an ordinary system call.
func KernelRelease() string {
	var u unix.Utsname
	if err := unix.Uname(&u); err != nil {
		return "(unknown release)"
	}
	return unix.ByteSliceToString(u.Release[:])
}
