// Package rawsys makes system calls that leave the Go runtime's monitor asleep. It also
// reads the kernel's clocks and release.
//
// The first ordinary system call of an idle process wakes the monitor thread (sysmon in
// runtime/proc.go), and so does a timer. It then polls every 20 µs until the process is
// idle again. For a daemon that wakes often and does little, that costs more than the work.
//
// What must hold: descriptors are non-blocking. The runtime does not know of these calls,
// so a call that blocked would hold up the garbage collector, and with it all goroutines.
//
//	syscall.go         read, send, epoll, clock_gettime and uname
//	deadline.go        a deadline that one thread postpones and others sleep on
//	deadline_fast.go   that sleep on amd64 and arm64
//	deadline_other.go  that sleep on other processors
//	ordinary.go        long system calls outside the real-time class
//	suspend.go         how long the machine was suspended
package rawsys
