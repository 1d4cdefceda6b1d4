package settings

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"saru/internal/config"
	"saru/membership"
)

// A Mode is the value of share.mode: how a share's frames reach the directors. Code outside
// this file asks a Mode for the property that it depends on, and does not compare modes.
type Mode uint8

// The values of share.mode. A new mode needs a constant and a row in modes. The comment of
// package mode has the further steps.
const (
	// ModeFlood has the switches flood every frame to all directors.
	ModeFlood Mode = iota
	// ModeForward has the master pass each frame on to the director that serves it.
	ModeForward
	// ModeSingle has one director serve all clients.
	ModeSingle
	// ModeRouted has routers spread the flows, and every director forward what it gets.
	ModeRouted
	// ModeSpread deals addresses of the LAN to the directors, and has every director forward what it gets.
	ModeSpread
)

// modeProperties holds the name and the properties of each Mode. The methods of Mode explain them.
var modeProperties = [...]struct {
	name                                                              string
	ownMAC, sharedMAC, forwards, relabels, singleOwner, routed, deals bool
}{
	ModeFlood:   {name: "flood", sharedMAC: true},
	ModeForward: {name: "forward", ownMAC: true, forwards: true},
	ModeSingle:  {name: "single", ownMAC: true, relabels: true, singleOwner: true},
	ModeRouted:  {name: "routed", routed: true},
	ModeSpread:  {name: "spread", ownMAC: true, deals: true},
}

func (m Mode) String() string { return modeProperties[m].name }

// UsesOwnMAC reports whether clients' frames may be addressed to an interface's own MAC.
// Share.MAC then differs between directors.
func (m Mode) UsesOwnMAC() bool { return modeProperties[m].ownMAC }

// UsesSharedMAC reports whether clients are told to send to the shared MAC, which the switches
// flood.
func (m Mode) UsesSharedMAC() bool { return modeProperties[m].sharedMAC }

// ForwardsFrames reports whether a director passes frames on to the director that serves them.
func (m Mode) ForwardsFrames() bool { return modeProperties[m].forwards }

// RewritesDestinationMAC reports whether frames for an interface's own MAC get the shared MAC
// before the filter sees them.
func (m Mode) RewritesDestinationMAC() bool { return modeProperties[m].relabels }

// HasSingleOwner reports whether one director owns all buckets.
func (m Mode) HasSingleOwner() bool { return modeProperties[m].singleOwner }

// IsRouted reports whether routers divide the packets. The share then has no LAN, filter or lease.
func (m Mode) IsRouted() bool { return modeProperties[m].routed }

// DealsAddresses reports whether each director answers ARP for some of the addresses, with its own MAC.
// Buckets then stand for addresses, and not for flows.
func (m Mode) DealsAddresses() bool { return modeProperties[m].deals }

// NeedsOneLAN reports whether the directors reach each other's share.interface by frames. In mode
// single a program of [notify] can move a route instead.
func (m Mode) NeedsOneLAN() bool {
	return m.UsesSharedMAC() || m.ForwardsFrames() || m.DealsAddresses()
}

// AdviceForSeveralSubnets is the remedy if directors in such a mode are on different LANs.
const AdviceForSeveralSubnets = `use share.mode = "routed", or connect them to one LAN`

// FloodingWarning tells the operator what mode flood gives away.
const FloodingWarning = "mode flood shows the clients' packets to every host of the VLAN; use it only where you trust them all"

// ParseMode returns the mode with a name.
func ParseMode(text string) (Mode, error) {
	var names []string
	for m, row := range modeProperties {
		if row.name == text {
			return Mode(m), nil
		}
		names = append(names, strconv.Quote(row.name))
	}
	last := len(names) - 1
	return 0, config.Invalidf("share.mode = %q: no such value; use %s or %s", text, strings.Join(names[:last], ", "), names[last])
}

// HasLAN reports whether this node takes clients' frames from a LAN.
func (s *Share) HasLAN() bool { return s.HasAddresses() && !s.Mode.IsRouted() }

// HasRoutes reports whether this node draws clients' packets by a route for its addresses.
func (s *Share) HasRoutes() bool { return s.HasAddresses() && s.Mode.IsRouted() }

// HasNoFilter reports whether this node forwards every packet that it gets for its addresses.
func (s *Share) HasNoFilter() bool {
	return s.HasAddresses() && (s.Mode.IsRouted() || s.Mode.DealsAddresses())
}

// HasFilter reports whether a filter admits only the packets of this node's buckets.
func (s *Share) HasFilter() bool { return s.HasAddresses() && !s.HasNoFilter() }

// AcceptsSharedMAC reports whether the filter admits the flooded frames of this node's buckets.
//
// Mode forward never names a shared MAC. But a router that ignores gratuitous ARP keeps the one that
// an earlier mode has named, for hours and across restarts of all directors. So a share in that mode
// still accepts share.mac, or the default MAC if its file names no mode and has therefore flooded up to
// 0.6.0. The router learns the master's MAC from the answer to its next request. Other shares are spared
// the second MAC, which makes some interfaces promiscuous.
func (s *Share) AcceptsSharedMAC() bool {
	hasFormerMAC := s.File.Share.MAC != "" || s.File.Share.hasDefaultMode && s.Backend != BackendNfqueue
	return s.Mode.UsesSharedMAC() || s.Mode.ForwardsFrames() && hasFormerMAC
}

// MayUseBPF reports whether share.backend allows the BPF program.
func (s *Share) MayUseBPF() bool { return s.Backend == BackendBPF || s.Backend == BackendAuto }

// validateBackend validates share.backend and share.xdp.
func (f *File) validateBackend(s *Share) error {
	s.Backend = f.Share.Backend
	if !s.MayUseBPF() && s.Backend != BackendNftables && s.Backend != BackendNfqueue {
		return config.Invalidf("share.backend = %q: no such value; use %q, %q, %q or %q", s.Backend, BackendAuto, BackendNftables, BackendBPF, BackendNfqueue)
	}
	s.UsesXDP = f.Share.XDP
	if s.UsesXDP && !s.MayUseBPF() {
		return config.Invalidf("share.xdp = true: only with backend %q or %q; set one, or remove the key", BackendBPF, BackendAuto)
	}
	return nil
}

// validateMode validates share.mode, and refuses the keys that do not fit the mode.
func (f *File) validateMode(s *Share) (err error) {
	c := &f.Share
	if s.Mode, err = ParseMode(c.Mode); err != nil {
		return err
	}
	if err := f.validateRoute(s); err != nil {
		return err
	}
	if err := f.validateSpreadKeys(s); err != nil {
		return err
	}
	if err := c.validatePriorities(s.Mode); err != nil {
		return err
	}
	switch {
	case s.ElectsOwner():
		if err := f.validateSingleOwner(s); err != nil {
			return err
		}
	case s.Mode.IsRouted() && (!c.FailsBack() || c.FailbackDelay != 0):
		return config.Invalidf("share.failback and share.failback_delay: in mode %q only share.prefer elects a director; set that, or remove the keys", s.Mode)
	case len(c.PreferredOwners) > 0:
		return config.Invalidf("share.prefer = %q: in mode %q all directors serve; set share.mode = %q, or remove the key", c.PreferredOwners, s.Mode, ModeSingle)
	case !c.FailsBack():
		return config.Invalidf("share.failback = false: in mode %q all directors serve; set share.mode = %q, or remove the key", s.Mode, ModeSingle)
	case c.FailbackDelay != 0:
		return config.Invalidf("share.failback_delay = %q: in mode %q all directors serve; set share.mode = %q, or remove the key", c.FailbackDelay, s.Mode, ModeSingle)
	}
	switch {
	case !s.Mode.UsesSharedMAC() && !s.Mode.ForwardsFrames() && c.MAC != "":
		return config.Invalidf("share.mac = %q: mode %q uses the interfaces' own addresses; remove the key", c.MAC, s.Mode)
	case s.Mode.ForwardsFrames() && c.MAC != "" && s.Backend == BackendNfqueue:
		return config.Invalidf("share.mac = %q: in mode %q, backend %q accepts only the interface's own address; remove the key", c.MAC, s.Mode, s.Backend)
	case s.Mode.ForwardsFrames() && s.UsesXDP:
		return config.Invalidf("share.xdp = true: mode %q forwards other directors' packets, which XDP would drop; remove the key", s.Mode)
	case c.Inside != nil && (s.Mode.ForwardsFrames() || s.Backend == BackendNfqueue):
		return config.Invalidf("share.inside: only with mode %q or %q, and backend %q or %q", ModeFlood, ModeSingle, BackendNftables, BackendBPF)
	}
	return nil
}

func (s *ShareSection) validatePriorities(mode Mode) error {
	switch n := len(s.Priorities); {
	case n == 0:
	case !mode.HasSingleOwner():
		return config.Invalidf("share.priorities = %v: in mode %q all directors serve; set share.mode = %q, or remove the key", s.Priorities, mode, ModeSingle)
	case n > len(s.PreferredOwners)+1:
		return config.Invalidf("share.priorities = %v: too many numbers; write one for each director of share.prefer, and one for all others", s.Priorities)
	case slices.Min(s.Priorities) < 1 || slices.Max(s.Priorities) > membership.MaxPriority:
		return config.Invalidf("share.priorities = %v: use numbers from 1 to %d", s.Priorities, membership.MaxPriority)
	}
	return nil
}

const maxFailbackDelay = 24 * time.Hour

// validateSingleOwner validates the keys of a share that one director serves at a time.
func (f *File) validateSingleOwner(s *Share) error {
	c := &f.Share
	switch {
	case c.Inside != nil && c.Inside.MAC != "":
		return config.Invalidf("share.inside.mac = %q: mode %q uses the interfaces' own addresses; remove the key", c.Inside.MAC, s.Mode)
	case c.XDP:
		return config.Invalidf("share.xdp = true: in mode %q no other director's packets arrive; remove the key", s.Mode)
	case c.FailbackDelay < 0 || c.FailbackDelay.Std() > maxFailbackDelay:
		return config.Invalidf("share.failback_delay = %q: use 0s to 24h", c.FailbackDelay)
	case c.FailbackDelay != 0 && !c.FailsBack():
		return config.Invalidf("share.failback_delay = %q: with share.failback = false there is no failback; remove one of the keys", c.FailbackDelay)
	case len(c.PreferredOwners) > membership.MaxNodes:
		return config.Invalidf("share.prefer names %d directors; a cluster has at most %d", len(c.PreferredOwners), membership.MaxNodes)
	}
	for i, name := range c.PreferredOwners {
		if err := config.CheckName("share.prefer", name, membership.MaxName); err != nil {
			return err
		}
		if slices.Contains(c.PreferredOwners[:i], name) {
			return config.Invalidf("share.prefer names %q twice; remove one", name)
		}
	}
	s.OwnerPreference = membership.Preference{Order: c.PreferredOwners, Failback: c.FailsBack()}
	s.FailbackDelay = c.FailbackDelay.Std()
	return nil
}

// validateMACs sets the MACs that the share's mode needs. ifi is the share's interface.
func (f *File) validateMACs(s *Share, ifi *net.Interface) (err error) {
	if s.AcceptsSharedMAC() || s.Mode.RewritesDestinationMAC() {
		if err := checkInterfaceUsable("share.interface", ifi, !s.Mode.UsesOwnMAC()); err != nil {
			return err
		}
		text := f.Share.MAC
		if text == "" {
			text = fmt.Sprintf("02:00:5e:00:01:%02x", s.ID)
		}
		s.SharedMAC, err = parseSharedMAC("share.mac", text, ifi)
	}
	s.MAC = s.SharedMAC
	if s.Mode.UsesOwnMAC() {
		s.MAC = ifi.HardwareAddr
	}
	return err
}

// DependsOnIPVSServices reports whether the filter depends on the services in IPVS. A single
// owner divides nothing, and needs only the real servers' ports under LVS-NAT.
func (s *Share) DependsOnIPVSServices() bool {
	return s.UsesIPVS && s.HasFilter() && (!s.Mode.HasSingleOwner() || s.RealServerSide != nil)
}
