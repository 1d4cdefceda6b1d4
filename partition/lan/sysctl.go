package lan

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"saru/internal/kernel/sysctl"
)

// A sysctlSetting is a sysctl and the value that it must have.
type sysctlSetting struct{ key, value string }

// The values of arp_ignore and arp_announce (Documentation/networking/ip-sysctl.rst).
const (
	arpIgnoreNothing         = "0"
	arpIgnoreOtherInterfaces = "1"
	arpIgnoreHostScope       = "3"
	arpAnnouncePrimary       = "2"
)

// ipv4Sysctls returns the sysctls for an interface with virtual IPv4 addresses. Its ARP requests
// come from its own address, whatever the source of the waiting packet. noRedirects also turns off
// ICMP redirects, which needs "all" too.
//
// Without the ARP filter only sysctls can keep the kernel from claiming the addresses, and they
// must then cover all interfaces. Both "all" and the interface are set, since the larger value
// counts.
//
// BUG(lan): On such a kernel, an operator's stricter arp_ignore of 2 or 8 is 1 while saru runs.
func ipv4Sysctls(device string, noRedirects, lacksARPFilter bool) (all []sysctlSetting) {
	for _, where := range []string{"all", device} {
		if lacksARPFilter {
			all = append(all, sysctlSetting{ipv4SysctlPath(where, "arp_ignore"), arpIgnoreOtherInterfaces})
		}
		if lacksARPFilter || where == device {
			all = append(all, sysctlSetting{ipv4SysctlPath(where, "arp_announce"), arpAnnouncePrimary})
		}
		if noRedirects {
			all = append(all, sysctlSetting{ipv4SysctlPath(where, "send_redirects"), "0"})
		}
	}
	return all
}

// answersForHostScope reports whether the kernel answers ARP on an interface for all addresses,
// including those of scope host. Any arp_ignore but 0 prevents that for the addresses on lo.
func answersForHostScope(device string) (bool, error) {
	for _, where := range []string{device, "all"} {
		value, err := sysctl.Read(ipv4SysctlPath(where, "arp_ignore"))
		if errors.Is(err, fs.ErrNotExist) {
			// The interface is missing at the moment.
			return false, nil
		}
		if err != nil {
			return false, fmt.Errorf("lan: sysctl: %w", err)
		}
		if value != arpIgnoreNothing {
			return false, nil
		}
	}
	return true, nil
}

// ignoreARPForHostScope keeps the kernel silent on one interface for the virtual addresses on lo,
// while a firewall's reload has removed the ARP filter. An operator's own arp_ignore stays.
func (s *undoState) ignoreARPForHostScope(device string) error {
	if answers, err := answersForHostScope(device); err != nil || !answers {
		return err
	}
	return s.setSysctl(ipv4SysctlPath(device, "arp_ignore"), arpIgnoreHostScope)
}

// isObsoleteARPSysctl reports whether a recorded change should be undone while the ARP filter
// works: one that an earlier release made for all addresses, or an arp_ignore that would override
// the stricter value which the operator has given "all" meanwhile.
func (s *undoState) isObsoleteARPSysctl(key string) bool {
	if !strings.HasSuffix(key, "/arp_ignore") {
		return key == ipv4SysctlPath("all", "arp_announce")
	}
	if s.Sysctls[key].New != arpIgnoreHostScope {
		return true
	}
	all, err := sysctl.Read(ipv4SysctlPath("all", "arp_ignore"))
	return err == nil && all != arpIgnoreNothing
}

func ipv4SysctlPath(where, name string) string { return "net/ipv4/conf/" + where + "/" + name }

// LogsMartians reports whether the kernel logs every packet that arrives on an interface with
// one of this host's addresses as its source. It does so if log_martians is set for "all" or
// for the interface.
func LogsMartians(device string) bool {
	for _, where := range []string{"all", device} {
		if sysctl.IsOn(ipv4SysctlPath(where, "log_martians")) {
			return true
		}
	}
	return false
}

// setSysctl records a sysctl's old value in the file, and then writes value. A sysctl that
// already has the value is the operator's, and is never restored.
func (s *undoState) setSysctl(key, value string) error {
	old, err := sysctl.Read(key)
	if err != nil {
		return fmt.Errorf("lan: sysctl: %w", err)
	}
	if old == value {
		return nil
	}
	if change, known := s.Sysctls[key]; change.New != value {
		if !known {
			change.Old = old
		}
		s.Sysctls[key] = sysctlChange{change.Old, value}
		s.save()
	}
	if err := sysctl.Write(key, value); err != nil {
		return fmt.Errorf("lan: sysctl %s is %s and must be %s: %w", dottedSysctlName(key), old, value, err)
	}
	return nil
}

// restoreSysctls restores the sysctls that are no longer needed, and returns them. It
// skips those that another program has changed since, or whose interface is gone.
func (s *undoState) restoreSysctls(needed func(key string) bool) (restored []string, err error) {
	var errs []error
	for key, c := range s.Sysctls {
		if needed(key) {
			continue
		}
		now, err := sysctl.Read(key)
		if err == nil && now == c.New {
			err = sysctl.Write(key, c.Old)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, fmt.Errorf("lan: sysctl: %w", err))
			continue
		}
		delete(s.Sysctls, key)
		restored = append(restored, dottedSysctlName(key))
	}
	return restored, errors.Join(errs...)
}
