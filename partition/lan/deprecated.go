package lan

import (
	"net"
	"net/netip"
)

// Unnoted returns the error of the last attempt to write the state file, or nil.
//
// Deprecated: Use SaveError.
func (c *Changes) Unnoted() error { return c.SaveError() }

// Unusable returns why a LAN on an interface would receive nothing, or "".
//
// Deprecated: Use WhyUnusable.
func Unusable(ifi *net.Interface, shared bool) (string, error) { return WhyUnusable(ifi, shared) }

// Unannounced returns the virtual networks that are too large to be announced.
//
// Deprecated: Use UnannouncedNetworks.
func (l *LAN) Unannounced() ([]netip.Prefix, error) { return l.UnannouncedNetworks() }

// OnInterface returns the virtual addresses that are assigned to the interface itself.
//
// Deprecated: Use LAN.VIPsOnInterface.
func (l *LAN) OnInterface() ([]netip.Addr, error) { return l.VIPsOnInterface() }

// OnInterface returns the virtual addresses that are assigned to an interface itself.
//
// Deprecated: Use VIPsOnInterface.
func OnInterface(device string, vips []netip.Prefix) ([]netip.Addr, error) {
	return VIPsOnInterface(device, vips)
}
