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

// HasEpollEvent reports whether an epoll descriptor has an event.
func HasEpollEvent(epoll int) (bool, error) {
	var event unix.EpollEvent
	n, err := syscallResult(unix.RawSyscall6(unix.SYS_EPOLL_PWAIT, uintptr(epoll), uintptr(unsafe.Pointer(&event)), 1, 0, 0, 0))
	return n > 0, err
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
