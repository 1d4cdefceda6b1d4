package preflight

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/config"
	"saru/internal/kernel/nl"
	"saru/internal/kernel/sysctl"
	"saru/internal/saru/host/floatingip"
	"saru/internal/saru/host/ifcheck"
	"saru/internal/saru/settings"
)

// A lanAddresses holds the addresses that the directors share on one LAN.
type lanAddresses struct {
	// configKey is the key of the addresses in the configuration file.
	configKey string
	device    string
	vips      []netip.Prefix
}

func addressesByLAN(s *settings.Share) (all []lanAddresses) {
	if !s.HasAddresses() {
		return nil
	}
	for _, device := range s.Interfaces() {
		all = append(all, lanAddresses{"share.addresses", device, s.VIPsOn(device)})
	}
	if len(s.NextHops) > 0 {
		all = append(all, lanAddresses{"share.next_hops", s.Interface, s.NextHops})
	}
	if in := s.RealServerSide; in != nil {
		all = append(all, lanAddresses{"share.inside.address", in.Interface, []netip.Prefix{netip.PrefixFrom(in.GatewayAddr, in.GatewayAddr.BitLen())}})
	}
	return all
}

// RecordMissingPrerequisites checks IPVS, the sysctls and the state of the interfaces, and
// adds whatever keeps the share from starting now to s.MissingPrerequisites. It returns an
// error only if waiting cannot help. It changes nothing in the kernel.
func RecordMissingPrerequisites(s *settings.Share) error {
	if !s.HasAddresses() {
		return nil
	}
	found := []error{requireIPVS(s), requireInterfaceUp("lo")}
	for _, p := range addressesByLAN(s) {
		found = append(found, p.listObstacles(s)...)
	}
	for _, err := range found {
		if err := s.RecordIfMissingPrerequisite(err); err != nil {
			return err
		}
	}
	return nil
}

// CheckAddresses returns the first reason why the machine cannot have the addresses of s now. It
// applies the checks of a start to the addresses of a reload.
func CheckAddresses(s *settings.Share) error {
	for _, device := range s.InterfacesWithoutMAC() {
		if err := requireInterfaceUp(device); err != nil {
			return err
		}
	}
	for _, p := range addressesByLAN(s) {
		if err := cmp.Or(p.listObstacles(s)...); err != nil {
			return err
		}
	}
	return nil
}

// listObstacles returns the result of each check of the LAN, which is nil if it has passed.
func (l *lanAddresses) listObstacles(s *settings.Share) []error {
	return []error{requireInterfaceUp(l.device), l.requireIPv6(), l.requireNotMachinesOwnAddress(s), l.requireNotHiddenByVRF(s)}
}

// requireInterfaceUp returns an error if an interface exists and is down. A carrier is not
// required: without one the share runs closed, and the node still votes over the cluster's
// network.
func requireInterfaceUp(device string) error {
	if ifi, err := net.InterfaceByName(device); err == nil && ifi.Flags&net.FlagUp == 0 {
		return config.NotReadyf("interface %s is down; run 'ip link set %[1]s up'", device)
	}
	return nil
}

// requireIPv6 returns an error if an address needs IPv6, and the LAN interface or lo lacks it.
func (l *lanAddresses) requireIPv6() error {
	const sysctls = "net/ipv6/conf/"
	i := slices.IndexFunc(l.vips, func(v netip.Prefix) bool { return v.Addr().Is6() })
	if i < 0 {
		return nil
	}
	if _, err := os.Stat(sysctl.Path(sysctls)); errors.Is(err, fs.ErrNotExist) {
		return config.NotReadyf("%s has %s, but the kernel has no IPv6; load its module, or boot without ipv6.disable=1", l.configKey, settings.VIPText(l.vips[i]))
	}
	for _, device := range []string{"lo", l.device} {
		if sysctl.IsOn(sysctls + device + "/disable_ipv6") {
			return config.NotReadyf("%s has %s, but IPv6 is switched off on %s; run 'sysctl net/ipv6/conf/%[3]s/disable_ipv6=0'", l.configKey, settings.VIPText(l.vips[i]), device)
		}
	}
	return nil
}

// requireNotMachinesOwnAddress returns an error if a shared address is the machine's own. saru
// would announce that address at the shared MAC, and the neighbours could no longer reach the
// machine.
func (l *lanAddresses) requireNotMachinesOwnAddress(s *settings.Share) error {
	all, err := findStrayVIPs(s, l.vips)
	for _, a := range all {
		if a.interfaceHasOnlyVIPs {
			return config.NotReadyf("%s has %v, which is this machine's own address on %s; %s; otherwise share another address, or give %[3]s another one and %[5]s",
				l.configKey, a.prefix.Addr(), a.device, adviceToLeaveAddresses("it"), ifcheck.AdviceToRemoveAddress(a.prefix, a.device))
		}
	}
	return err
}

// A strayVIP is a shared address that is configured on an interface, as a killed
// keepalived leaves it.
type strayVIP struct {
	prefix netip.Prefix
	device string
	// interfaceHasOnlyVIPs is set if the interface has only shared addresses, apart from link-local
	// ones.
	interfaceHasOnlyVIPs bool
}

// adviceToLeaveAddresses goes before the advice to remove addresses. During a migration the old
// software still serves them, and removing them would take the service down. So would a normal stop of
// that software, which is why the advice names no step itself.
func adviceToLeaveAddresses(pronoun string) string {
	return fmt.Sprintf("if keepalived or heartbeat serves %s, leave %[1]s, and follow the conversion's steps", pronoun)
}

// findStrayVIPs returns the addresses of vips that are on an interface with neighbours.
// lo, dummy interfaces and tunnels have no neighbours. It leaves out those that saru has put there
// as an owner, or will adopt.
func findStrayVIPs(s *settings.Share, vips []netip.Prefix) (all []strayVIP, err error) {
	addrs, err := nl.ListConsistently(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, unix.AF_UNSPEC) })
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	addedBySaru := floatingip.ListOwnAddrs(s)
	hasOwn := map[int]bool{}
	shared := map[netip.Prefix][]int{}
	for _, a := range addrs {
		p := nl.PrefixOf(a.IPNet)
		if addedBySaru[p.Addr()] {
			continue
		}
		if slices.ContainsFunc(vips, func(v netip.Prefix) bool { return v.Contains(p.Addr()) }) {
			shared[p] = append(shared[p], a.LinkIndex)
		} else if p.Addr().IsGlobalUnicast() {
			hasOwn[a.LinkIndex] = true
		}
	}
	for p, indexes := range shared {
		for _, index := range indexes {
			// An interface that is gone by now has no addresses.
			l, err := netlink.LinkByIndex(index)
			if err != nil || l.Attrs().RawFlags&(unix.IFF_LOOPBACK|unix.IFF_NOARP) != 0 {
				continue
			}
			// On another link, the same link-local address is another address.
			if !p.Addr().IsLinkLocalUnicast() || slices.Contains(s.Interfaces(), l.Attrs().Name) {
				all = append(all, strayVIP{p, l.Attrs().Name, !hasOwn[index]})
			}
		}
	}
	slices.SortStableFunc(all, func(a, b strayVIP) int { return a.prefix.Compare(b.prefix) })
	return all, nil
}
