package sock

import "golang.org/x/sys/unix"

// ReadOwnMAC returns the present MAC of the interface to which a packet socket is bound. It returns
// false if the interface is gone, or is no Ethernet interface.
func ReadOwnMAC(fd int) (mac [6]byte, ok bool) {
	name, _ := unix.Getsockname(fd)
	link, ok := name.(*unix.SockaddrLinklayer)
	if !ok || int(link.Halen) != len(mac) {
		return mac, false
	}
	return [6]byte(link.Addr[:]), true
}
