package netif

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"saru/internal/config"
	"saru/internal/limit"
	"saru/internal/nl"
)

// A Spec says where sockets belong.
type Spec struct {
	Key  string // of the configuration, for messages
	Name string // of the interface; empty: the route to Peer decides
	// Peer is a destination. If it is set, the sockets need a source address of its family.
	Peer netip.Addr
	// OtherPeers are further destinations. Their routes count if Peer's is withdrawn.
	OtherPeers []netip.Addr
	// Group is the multicast group that the sockets join, if any.
	Group netip.Addr
	// Optional lets Bind succeed while the interface is down. Run opens the sockets later.
	Optional bool
}

// A Location is where the sockets of a Want belong at present.
type Location struct {
	Name       string // empty if no interface is named
	Index, MTU int
	Addr       netip.Addr // the source address, without a zone
}

// Interface returns p's interface as socket options take it.
func (p Location) Interface() *net.Interface {
	return &net.Interface{Index: p.Index, MTU: p.MTU, Name: p.Name}
}

// ErrNoInterface says that no interface has the wanted name.
var ErrNoInterface = errors.New("does not exist; 'ip link' lists the interfaces")

// errNoCarrier comes with a valid Place: sockets can be opened without a carrier.
var errNoCarrier = errors.New("has no carrier; check the cable and the switch")

// Locate returns the Place of w, or a config.NotReadyf error that says what is missing.
func Locate(w Spec) (Location, error) {
	k, err := nl.Dial()
	if err != nil {
		return Location{}, err
	}
	defer k.Close()
	return locate(k, w, netip.Addr{})
}

// locate keeps the source address inUse unless there is a better one.
func locate(k *nl.Conn, w Spec, inUse netip.Addr) (Location, error) {
	if w.Name == "" {
		return byRoute(k, w, inUse)
	}
	p, err := onInterface(k, w, inUse)
	if errors.Is(err, unix.ENODEV) {
		err = config.NotReadyf("%w", ErrNoInterface)
	}
	if err != nil {
		return p, fmt.Errorf("%s %q %w", w.Key, w.Name, err)
	}
	return p, nil
}

// byRoute keeps inUse while the route to any destination has it as its source. Otherwise
// it takes the source of the first route.
func byRoute(k *nl.Conn, w Spec, inUse netip.Addr) (p Location, err error) {
	for i, to := range append([]netip.Addr{w.Peer}, w.OtherPeers...) {
		switch from, err := k.Source(to); {
		case limit.IsExhausted(err):
			return Location{}, err
		case !from.IsValid(), i > 0 && from == to: // a list may name this machine, too
		case from == inUse:
			return Location{Addr: from}, nil
		case !p.Addr.IsValid():
			p.Addr = from
		}
	}
	if !p.Addr.IsValid() {
		err = config.NotReadyf("%s: no route to %v; check the addresses and routes of this machine", w.Key, w.Peer)
	}
	return p, err
}

func onInterface(k *nl.Conn, w Spec, inUse netip.Addr) (Location, error) {
	link, err := k.Link(w.Name)
	var addrs []nl.Addr
	if err == nil && w.Peer.IsValid() {
		addrs, err = k.Addrs(link.Index)
		addrs = slices.DeleteFunc(addrs, func(a nl.Addr) bool { return a.Addr().Is4() != w.Peer.Is4() })
	}
	p := Location{w.Name, link.Index, link.MTU, choose(addrs, inUse)}
	switch lacksAddress := w.Peer.IsValid() && !p.Addr.IsValid(); {
	case err != nil:
		return Location{}, fmt.Errorf("cannot be read: %w", err)
	case !link.Up:
		return Location{}, config.NotReadyf("is down; bring it up ('ip link set %s up')", w.Name)
	case !link.Carrier && lacksAddress: // network managers wait for the carrier
		return Location{}, config.NotReadyf("has no carrier and no address; check the cable and the switch")
	case !link.Carrier:
		return p, config.NotReadyf("%w", errNoCarrier)
	case lacksAddress && w.Peer.Is4():
		return Location{}, config.NotReadyf("has no IPv4 address; give it one")
	case lacksAddress:
		return Location{}, config.NotReadyf("has no IPv6 address, or only a tentative one; give it one")
	}
	return p, nil
}

// choose returns the best source address: among equals inUse, else the first. A
// tentative address cannot be bound yet, so inUse stays until then, or there is none.
func choose(addrs []nl.Addr, inUse netip.Addr) netip.Addr {
	var best, current nl.Addr
	for _, a := range addrs {
		if a.Addr() == inUse && !tentative(a) {
			current = a
		}
		if rank(a) > rank(best) {
			best = a
		}
	}
	if tentative(best) || rank(current) == rank(best) {
		return current.Addr()
	}
	return best.Addr()
}

func tentative(a nl.Addr) bool { return a.Flags&unix.IFA_F_TENTATIVE != 0 }

// rank is higher for an address that reaches further or stays longer, and 0 for a useless one.
func rank(a nl.Addr) int {
	switch {
	case !a.IsValid() || a.Flags&unix.IFA_F_DADFAILED != 0:
		return 0
	case a.Addr().Is6() && a.Addr().IsLinkLocalUnicast():
		return 1
	case a.Flags&(unix.IFA_F_TEMPORARY|unix.IFA_F_DEPRECATED) != 0: // for IPv4: secondary
		return 2
	}
	return 3
}
