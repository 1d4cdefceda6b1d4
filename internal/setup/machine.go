package setup

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"

	"saru/internal/checkd/loader"
	checks "saru/internal/checkd/settings"
)

// A Machine is the director on which the files are made.
type Machine struct {
	loader.Loader // its files, its resolver and its short host name

	addresses []address
	table     func() ([]*checks.Service, error)
}

// An address belongs to an interface with neighbours.
type address struct {
	netip.Prefix
	device string
}

// Inspect looks at this machine.
func Inspect() (*Machine, error) {
	host, _ := os.Hostname() // without one, no name is this machine's
	m := &Machine{Loader: loader.Loader{Files: loader.Disk{}, Resolver: net.DefaultResolver, ID: shortName(host), Converting: true}, table: readTable}
	interfaces, err := net.Interfaces()
	if err != nil {
		return nil, fmt.Errorf("list interfaces: %w", err)
	}
	for _, ifi := range interfaces {
		addrs, err := ifi.Addrs()
		if err != nil {
			return nil, fmt.Errorf("list addresses of %s: %w", ifi.Name, err)
		}
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().IsGlobalUnicast() && ifi.Flags&net.FlagLoopback == 0 {
				m.addresses = append(m.addresses, address{p, ifi.Name})
			}
		}
	}
	return m, nil
}

func shortName(host string) string {
	name, _, _ := strings.Cut(host, ".")
	return name
}

// nearest returns the address with the smallest network that contains a.
func nearest(addresses []address, a netip.Addr) (best address, found bool) {
	for _, own := range addresses {
		if own.Contains(a) && own.Bits() > best.Bits() {
			best = own
		}
	}
	return best, best.IsValid()
}

// likelySource returns a value for --from that this machine has, or "".
func (m *Machine) likelySource() string {
	for _, name := range []string{"/etc/keepalived/keepalived.conf", "/etc/ha.d/ha.cf", "/etc/ha.d/ldirectord.cf"} {
		if m.has(name) {
			return name
		}
	}
	if services, _ := m.table(); len(services) > 0 { // a kernel without IPVS has none
		return fromKernel
	}
	return ""
}

func (m *Machine) has(file string) bool {
	_, err := m.Files.ReadFile(file)
	return err == nil
}
