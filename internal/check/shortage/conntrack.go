package shortage

import (
	"strconv"
	"unsafe"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/sysctl"
)

func readConntrackUsage() (entries, limit int) {
	entries, _ = strconv.Atoi(sysctl.Value("net/netfilter/nf_conntrack_count"))
	limit, _ = strconv.Atoi(sysctl.Value("net/netfilter/nf_conntrack_max"))
	return entries, limit
}

// ConntrackIsFull reports whether connection tracking is at its limit. Entries expire all
// the time, so a table that drops packets is often a little below it.
func ConntrackIsFull() bool {
	entries, limit := readConntrackUsage()
	return limit > 0 && entries >= limit-limit/20
}

// HasConntrackEntry reports whether connection tracking has an entry for a TCP socket that is
// connecting. If so, a full table did not stop the SYN. See getorigdst in Linux's
// net/netfilter/nf_conntrack_proto.c; the option has the same number for IPv6.
func HasConntrackEntry(fd int, ipv6 bool) bool {
	level := unix.SOL_IP
	if ipv6 {
		level = unix.SOL_IPV6
	}
	var address [unix.SizeofSockaddrInet6]byte
	size := uint32(len(address))
	_, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(fd), uintptr(level), unix.SO_ORIGINAL_DST,
		uintptr(unsafe.Pointer(&address)), uintptr(unsafe.Pointer(&size)), 0)
	return errno == 0
}
