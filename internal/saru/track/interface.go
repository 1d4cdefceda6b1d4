package track

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// checkInterface passes if an interface is up and has a carrier. It asks by name, so it follows an
// interface that is created later, or anew.
func checkInterface(name string) result {
	switch flags, err := readInterfaceFlags(name); {
	case errors.Is(err, unix.ENODEV):
		return result{detail: name + " does not exist", remedy: "create the interface, or correct its name in [[track]]"}
	case err != nil:
		return result{detail: fmt.Sprintf("the state of %s cannot be read: %v", name, err)}
	case flags&unix.IFF_UP == 0:
		return result{detail: name + " is down", remedy: "run 'ip link set " + name + " up'"}
	case flags&unix.IFF_RUNNING == 0:
		return result{detail: name + " has no carrier", remedy: "look at its cable and its switch"}
	}
	return result{passed: true, detail: name + " is up"}
}

// readInterfaceFlags uses an ioctl, because net.InterfaceByName would list all interfaces and
// wait for the kernel's lock on the network configuration.
func readInterfaceFlags(name string) (uint16, error) {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return 0, err
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	defer unix.Close(fd)
	err = unix.IoctlIfreq(fd, unix.SIOCGIFFLAGS, request)
	return request.Uint16(), err
}
