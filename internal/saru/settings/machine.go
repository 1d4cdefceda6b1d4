package settings

import (
	"bytes"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/sys/unix"

	"saru/internal/config"
	"saru/internal/daemon/program"
	"saru/partition/lan"
)

// A correct configuration can name things that the machine does not have yet. Validation
// collects them in Share.MissingPrerequisites and goes on, so that a mistake further down in
// the file is still reported at once.

// RecordIfMissingPrerequisite adds err to s.MissingPrerequisites and returns nil if err was
// made by config.NotReadyf, which marks something that may still appear. It returns any other
// error.
func (s *Share) RecordIfMissingPrerequisite(err error) error {
	if !config.IsNotReady(err) {
		return err
	}
	s.MissingPrerequisites = append(s.MissingPrerequisites, err)
	return nil
}

func (f *File) checkLocalAddress(key string, a netip.Addr) error {
	if f.isOffline {
		return nil
	}
	all, err := net.InterfaceAddrs()
	if err != nil {
		return fmt.Errorf("list addresses: %w", err)
	}
	var have []string
	for _, ia := range all {
		n, ok := ia.(*net.IPNet)
		if !ok {
			continue
		}
		if b, ok := netip.AddrFromSlice(n.IP); ok && b.Unmap() == a {
			return nil
		}
		if n.IP.To4() != nil {
			have = append(have, n.IP.String())
		}
	}
	if a.IsLoopback() {
		// All of 127.0.0.0/8 is local.
		return nil
	}
	return config.NotReadyf("%s = %q: no interface of this machine has this address; it has %s", key, a, strings.Join(have, ", "))
}

// validateInterface returns the LAN interface that key names. For a missing interface it
// returns a placeholder without a MAC address.
func (s *Share) validateInterface(key, name string) (*net.Interface, error) {
	if err := checkInterfaceName(key, name); err != nil {
		return nil, err
	}
	if slices.Contains(s.search.placeholders, name) {
		return &net.Interface{Name: name}, nil
	}
	ifi, err := s.File.lookUpInterface(key, name)
	if err != nil {
		return &net.Interface{Name: name}, s.RecordIfMissingPrerequisite(err)
	}
	if len(ifi.HardwareAddr) != 6 {
		return nil, config.Invalidf("%s = %q: not an Ethernet interface; name the interface of that LAN", key, name)
	}
	return ifi, nil
}

func checkInterfaceName(key, name string) error {
	// The kernel refuses such names (dev_valid_name in net/core/dev.c), and invisible
	// characters come from pasted text.
	wrong := func(c rune) bool { return !unicode.IsPrint(c) || strings.ContainsRune("/: ", c) }
	if name == "" || len(name) >= unix.IFNAMSIZ || strings.ContainsFunc(name, wrong) {
		return config.Invalidf("%s = %q: not the name of an interface; use one that 'ip link' lists, such as \"eth0\"", key, name)
	}
	return nil
}

// lookUpInterface returns the LAN interface that key names, if it exists and is usable.
func (f *File) lookUpInterface(key, name string) (*net.Interface, error) {
	if f.isOffline && name == "lo" {
		return &net.Interface{Name: name}, nil
	}
	if f.mayBeForAnotherMachine() {
		return nil, config.NotReadyf("%s = %q: not looked up", key, name)
	}
	ifi, err := config.LookupInterface(key, name)
	if config.IsNotReady(err) {
		return nil, fmt.Errorf("%w; %s", err, AdviceForDifferentNames)
	}
	if err != nil {
		return nil, err
	}
	return ifi, checkInterfaceUsable(key, ifi, false)
}

// checkInterfaceUsable refuses an interface that would not receive the share's frames.
func checkInterfaceUsable(key string, ifi *net.Interface, sharedMAC bool) error {
	if ifi.Index == 0 {
		// The interface does not exist yet.
		return nil
	}
	why, err := lan.WhyUnusable(ifi, sharedMAC)
	if why != "" {
		return config.Invalidf("%s = %q: %s", key, ifi.Name, why)
	}
	return err
}

// parseSharedMAC parses a MAC that all directors have in common.
func parseSharedMAC(key, text string, ifi *net.Interface) (net.HardwareAddr, error) {
	mac, err := net.ParseMAC(text)
	if err != nil || len(mac) != 6 || mac[0]&1 != 0 || bytes.Equal(mac, make([]byte, 6)) {
		return nil, config.Invalidf("%s = %q: not a unicast Ethernet address such as \"02:00:5e:00:01:c9\"", key, text)
	}
	if bytes.Equal(mac, ifi.HardwareAddr) {
		return nil, config.Invalidf("%s = %q is the MAC of %s; the shared MAC must belong to no interface", key, text, ifi.Name)
	}
	return mac, nil
}

// routeWarnings names the interfaces of share.routes that this machine lacks. A standby would
// otherwise notice that only when it takes over. It is no error, since a script may create them.
func (s *Share) routeWarnings() (all []string) {
	mapDevices("share.routes", s.File.Share.Routes, func(r InterfaceRef) string {
		if _, err := net.InterfaceByName(r.Value); err != nil && r.IsName() {
			all = append(all, fmt.Sprintf("share.routes: this machine has no interface %s; correct the name, or create the interface; if the name differs between the directors, write the interface's network", r.Value))
		}
		return r.Value
	})
	slices.Sort(all)
	return slices.Compact(all)
}

// lacksMAC reports whether an interface is known to have no MAC.
func (f *File) lacksMAC(name string) bool {
	if f.isOffline {
		return name == "lo"
	}
	ifi, err := net.InterfaceByName(name)
	return err == nil && len(ifi.HardwareAddr) == 0
}

// checkUser refuses the value of a key "user" that this machine does not know.
func (f *File) checkUser(name string) error {
	if f.mayBeForAnotherMachine() && !strings.HasPrefix(name, ":") {
		return nil
	}
	if _, err := program.LookupCredential(name); err != nil {
		return fmt.Errorf("user: %w; add it, or name another", err)
	}
	return nil
}
