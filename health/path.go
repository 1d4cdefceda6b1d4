package health

import (
	"errors"
	"net/netip"
)

// Path passes if the server answers for the virtual address when it gets packets as IPVS
// forwards them, by direct routing or through a tunnel, and does not claim that address on the LAN.
type Path struct {
	// ARP, if it is false, allows the server to claim the address.
	ARP *bool `toml:"arp,omitempty" json:",omitzero"`
	// UDP makes the check test a UDP port, whatever the service's protocol is.
	UDP bool `toml:"udp,omitempty" json:",omitzero"`
}

func (*Path) Validate() error { return nil }

// ForPath applies a check of Path to a real server. The ID of the virtual service must have an
// address. With port 0, or a protocol other than TCP and UDP, only that address is tested.
func (c *TargetCheckBuilder) ForPath(server Real, virtual ServiceID) (*TargetCheck, error) {
	if _, is := c.Protocol.(*Path); !is || server.Forward == NAT || !virtual.Addr.IsValid() {
		return nil, errors.New("a path leads to a virtual address, by direct routing or through a tunnel")
	}
	p := &TargetCheck{Check: c.Check, Target: netip.AddrPortFrom(server.Addr.Addr(), virtual.Addr.Port()), Service: virtual}
	if server.Forward == Tunneling {
		p.Tunnel = new(server.Tunnel)
	}
	return c.assignID(p)
}
