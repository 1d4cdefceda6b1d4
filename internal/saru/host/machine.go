package host

import (
	"net/netip"
	"slices"

	"saru/internal/saru/host/arp"
	"saru/internal/saru/host/floatingip"
	"saru/internal/saru/host/forwarding"
	"saru/internal/saru/host/services"
	"saru/partition/lan"
)

// A Machine holds what all shares of the process use together.
type Machine struct {
	// ServiceReader reads the virtual services in IPVS.
	ServiceReader *services.Reader
	// LANChanges records the addresses and sysctls that the shares have changed.
	LANChanges *lan.Changes
	// SysctlClaimsDir records the sysctls that the shares and syncd need for NAT.
	SysctlClaimsDir string
	// Forwarding has the IP forwarding of NAT and full NAT.
	Forwarding *forwarding.Keeper
	// ARPAgents ask the hosts on each interface.
	ARPAgents arp.Agents
	// FloatingIPs records the addresses, routes and rules that this director has as an owner.
	FloatingIPs *floatingip.Registry
	// IsVIP reports whether an address is a virtual address of any share.
	IsVIP func(netip.Addr) bool
}

// FindStrayVIPs returns the virtual addresses that another program has put on a LAN's interface.
func (m *Machine) FindStrayVIPs(l *lan.LAN) ([]netip.Addr, error) {
	// The share may come or go while the kernel is being read.
	before := m.FloatingIPs.AddedAddrs()
	all, err := l.VIPsOnInterface()
	after := m.FloatingIPs.AddedAddrs()
	return slices.DeleteFunc(all, func(a netip.Addr) bool { return before[a] || after[a] }), err
}
