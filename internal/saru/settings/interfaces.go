package settings

import (
	"bytes"
	"net"
	"net/netip"
	"slices"

	"saru/internal/config"
)

// This file has what is special about a share with addresses on several interfaces, and about one
// without any address.

// HasShare reports whether this node can be given the share. A witness cannot, and neither can a
// mere member, which has no addresses and no share.local = "owner".
func (s *Share) HasShare() bool { return s.HasAddresses() || s.OwnerNetwork != nil }

// HasAddresses reports whether the share has virtual addresses, and so a filter and LANs.
func (s *Share) HasAddresses() bool { return len(s.VIPs) > 0 }

// OnlyElects reports whether the share has no address, and only elects an owner for its programs,
// resources and routes.
func (s *Share) OnlyElects() bool { return s.HasShare() && !s.HasAddresses() }

// FurtherInterfaces returns those of Interfaces that are neither share.interface nor
// share.inside.interface.
func (s *Share) FurtherInterfaces() []string {
	return slices.DeleteFunc(s.Interfaces(), func(name string) bool {
		return name == s.Interface || s.RealServerSide != nil && name == s.RealServerSide.Interface
	})
}

// InterfacesWithoutMAC returns the interfaces such as lo and tunnels on which the owner has virtual
// addresses. Nobody asks for those there, so they need no LAN, and no filter watches them.
func (s *Share) InterfacesWithoutMAC() []string {
	if s.OwnerNetwork == nil {
		return nil
	}
	return s.OwnerNetwork.interfacesWithoutMAC
}

// AllInterfaces returns Interfaces and InterfacesWithoutMAC.
func (s *Share) AllInterfaces() []string { return append(s.Interfaces(), s.InterfacesWithoutMAC()...) }

// InterfacesOf returns the interface of a virtual address, or of the real servers' gateway. Only
// a link-local address can have several.
func (s *Share) InterfacesOf(a netip.Addr) []string {
	if in := s.RealServerSide; in != nil && a == in.GatewayAddr {
		return []string{in.Interface}
	}
	if devices := s.OwnerNetwork.devicesOf(a); len(devices) > 0 {
		return devices
	}
	return []string{s.Interface}
}

// OwnMACOn returns the MAC that one of the share's Interfaces had when it was validated, or the
// shared MAC in mode flood.
func (s *Share) OwnMACOn(device string) net.HardwareAddr {
	if device == s.Interface {
		return s.MAC
	}
	return s.macByFurtherInterface[device]
}

// validateFurtherInterfaces validates the interfaces that share.addresses names after "dev".
func (s *Share) validateFurtherInterfaces() error {
	const key = "share.addresses: dev"
	names := s.Interfaces()
	if len(names) > MaxInterfaces {
		return config.Invalidf("share.addresses and share.interface name %d interfaces; use at most %d, or several shares", len(names), MaxInterfaces)
	}
	s.macByFurtherInterface = map[string]net.HardwareAddr{}
	for _, name := range names[1:] {
		if s.File.lacksMAC(name) {
			s.OwnerNetwork.interfacesWithoutMAC = append(s.OwnerNetwork.interfacesWithoutMAC, name)
			continue
		}
		ifi, err := s.validateInterface(key, name)
		if err != nil {
			return err
		}
		if bytes.Equal(ifi.HardwareAddr, s.SharedMAC) {
			return config.Invalidf("%s = %q: its MAC %v is the one that the share's filter uses; give the interface another, or change share.id", key, name, s.SharedMAC)
		}
		s.macByFurtherInterface[name] = ifi.HardwareAddr
	}
	return nil
}

// validateElectingShare validates a share without an address. No frame is sent on its interface,
// so that may be of any kind.
func (f *File) validateElectingShare(s *Share) error {
	if len(s.ProbePorts) > 0 {
		return config.Invalidf("share.probe_ports = %v: the share has no address to probe; remove the key, and watch the server with [[track]]", s.ProbePorts)
	}
	s.UsesIPVS = false
	s.Interface = f.Share.Interface
	if s.Interface == "" || slices.Contains(s.search.placeholders, s.Interface) {
		return nil
	}
	if err := checkInterfaceName("share.interface", s.Interface); err != nil || f.isOffline {
		return err
	}
	_, err := config.LookupInterface("share.interface", s.Interface)
	return s.RecordIfMissingPrerequisite(err)
}

// LANInterfaces returns the clients' interfaces, and under LVS-NAT also the real servers'.
func (s *Share) LANInterfaces() []string {
	if inside := s.RealServerSide; inside != nil && !slices.Contains(s.Interfaces(), inside.Interface) {
		return slices.Concat(s.Interfaces(), []string{inside.Interface})
	}
	return s.Interfaces()
}
