package prober

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"saru/internal/nl"
	"saru/internal/saru/fault"
)

const (
	// interfaceCheckInterval is how often the interfaces' networks are compared with the virtual
	// addresses. The first time is that long after the start, when the router is known.
	interfaceCheckInterval = 3 * time.Second
	// routerProofTime is how long after the start a router may need to pass the first probe on.
	routerProofTime = 15 * time.Second
)

// A network is the network of one of an interface's addresses.
type network struct {
	device string
	prefix netip.Prefix
}

// reportWrongInterface reports a virtual address whose clients arrive on another interface than
// share.interface. Probes cannot show that, since they are sent and answered on share.interface.
func (m *Monitor) reportWrongInterface(ctx context.Context) {
	now := m.now()
	if now-m.interfaceCheckedAt < interfaceCheckInterval {
		return
	}
	m.interfaceCheckedAt = now
	hasRouter := func(is4 bool) bool { return m.neighbours.routerMAC(is4) != [6]byte{} }
	// If the router on share.interface passes probes on to an address, it does so for clients too.
	vips := slices.DeleteFunc(slices.Clone(m.settings.VIPs), func(v netip.Prefix) bool {
		is4 := v.Addr().Is4()
		return m.isAnsweredThroughRouter(is4) || now < routerProofTime && hasRouter(is4)
	})
	networks, err := listNetworks(m.settings.Interface, vips)
	if err != nil {
		m.log.Debug("cannot read the interfaces' addresses", "err", err)
		return
	}
	if f := findWrongInterface(m.settings.Interface, vips, networks, hasRouter); f.Text() != m.interfaceFault.Text() || f.FailsClients != m.interfaceFault.FailsClients {
		m.interfaceFault = f
		m.cfg.Engine.SetFault(ctx, f)
	}
}

// findWrongInterface returns the fault of the first virtual address that is in a network of
// another interface, and in none of device. An address that is in no network is routed.
func findWrongInterface(device string, vips []netip.Prefix, networks []network, hasRouter func(is4 bool) bool) fault.Fault {
	f := fault.Fault{Source: fault.SourceInterface}
	for _, v := range vips {
		vip := v.Addr()
		i := slices.IndexFunc(networks, func(n network) bool { return n.prefix.Contains(vip) })
		if i < 0 || isInNetworkOf(device, vip, networks) {
			continue
		}
		other := networks[i].device
		f.Message = fmt.Sprintf("%v is in the network of %s, but share.interface is %s", vip, other, device)
		f.Remedy = fmt.Sprintf("set share.interface = %q and restart saru", other)
		// An interface without a network may be a second one on the same LAN, and a router that
		// passes no probes on may still route the address to it.
		f.FailsClients = !hasRouter(vip.Is4()) && slices.ContainsFunc(networks, func(n network) bool { return n.device == device && n.prefix.Addr().Is4() == vip.Is4() })
		if f.Impact = "clients on " + other + " may get nothing"; f.FailsClients {
			f.Impact = "clients on " + other + " get nothing"
		}
		break
	}
	return f
}

func isInNetworkOf(device string, a netip.Addr, networks []network) bool {
	return slices.ContainsFunc(networks, func(n network) bool { return n.device == device && n.prefix.Contains(a) })
}

// listNetworks returns the networks of device. If they lack one of vips, it adds those of the other
// interfaces that are on a LAN.
func listNetworks(device string, vips []netip.Prefix) ([]network, error) {
	own, err := nl.InterfaceByName(device)
	if err != nil {
		return nil, err
	}
	c, err := nl.Dial()
	if err != nil {
		return nil, err
	}
	defer c.Close()
	networks, err := appendNetworks(nil, c, own)
	if err != nil || !slices.ContainsFunc(vips, func(v netip.Prefix) bool { return !isInNetworkOf(device, v.Addr(), networks) }) {
		return networks, err
	}
	all, err := net.Interfaces()
	for i := 0; i < len(all) && err == nil; i++ {
		if ifi := &all[i]; ifi.Index != own.Index && ifi.Flags&lanFlags == lanFlags {
			networks, err = appendNetworks(networks, c, ifi)
		}
	}
	return networks, err
}

// lanFlags are the flags of an interface on a LAN. The loopback, dummy interfaces and tunnels lack
// some of them.
const lanFlags = net.FlagUp | net.FlagBroadcast | net.FlagMulticast

func appendNetworks(networks []network, c *nl.Conn, ifi *net.Interface) ([]network, error) {
	addrs, err := c.Addrs(ifi.Index)
	for _, a := range addrs {
		if a.Addr().IsGlobalUnicast() && !a.IsSingleIP() {
			networks = append(networks, network{ifi.Name, a.Masked()})
		}
	}
	return networks, err
}
