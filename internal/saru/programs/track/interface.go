package track

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/sock"
	"saru/internal/netif"
)

func newInterfaceCheck(nameOrNetwork string) check {
	var resolver netif.Resolver
	return func(context.Context) result {
		name, err := resolver.ResolveName(nameOrNetwork)
		if err != nil {
			return result{detail: err.Error(), remedy: "give the interface its address, or correct the network in [[track]]"}
		}
		return checkInterface(name)
	}
}

// checkInterface passes if an interface is up and has a carrier. It asks by name, so it follows an
// interface that is created later, or anew.
func checkInterface(name string) result {
	switch flags, err := sock.QueryInterface(name, unix.SIOCGIFFLAGS); {
	case errors.Is(err, unix.ENODEV):
		return result{detail: name + " does not exist", remedy: "create the interface, or correct its name in [[track]]"}
	case err != nil:
		return result{detail: fmt.Sprintf("the state of %s cannot be read: %v", name, err)}
	case flags.Uint16()&unix.IFF_UP == 0:
		return result{detail: name + " is down", remedy: "run 'ip link set " + name + " up'"}
	case flags.Uint16()&unix.IFF_RUNNING == 0:
		return result{detail: name + " has no carrier", remedy: "look at its cable and its switch"}
	}
	return result{passed: true, detail: name + " is up"}
}
