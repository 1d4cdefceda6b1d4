package sock

import "golang.org/x/sys/unix"

// QueryInterface makes a request of netdevice(7), such as unix.SIOCGIFINDEX, and returns the
// answer. net.InterfaceByName would list all interfaces, and wait for the kernel's lock on the
// network configuration. The error is unix.ENODEV if there is no such interface.
func QueryInterface(name string, request uint) (*unix.Ifreq, error) {
	answer, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	return answer, unix.IoctlIfreq(fd, request, answer)
}
