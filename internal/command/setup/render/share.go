package render

import (
	"bytes"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"saru/internal/base/lists"
	"saru/internal/base/printable"
	"saru/internal/command/configdir"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/spec"
	"saru/internal/interdaemon/unmatched"
	"saru/internal/saru/settings"
)

func renderShare(c spec.Cluster, t *configdir.TOMLWriter, s *spec.Share) {
	if c.IsModeRouted() {
		renderRoutedShare(c, t, s)
		return
	}
	if c.IsLocalOnOwner() {
		t.WriteList("addresses", formatOwnerAddrs(s))
		t.WriteKey("interface", s.Device)
		t.WriteKey("mode", c.Mode)
		t.WriteKey("local", settings.LocalOnOwner)
		writeTexts(t, "routes", s.Routes)
		writeTexts(t, "rules", s.Rules)
	} else {
		t.WriteList("addresses", printable.Strings(s.DistinctAddrs()))
		t.WriteKey("interface", s.Device)
		t.WriteKey("mac", chooseMAC(c, s))
		t.WriteKey("mode", c.Mode)
		if len(s.NextHops) > 0 {
			t.WriteList("next_hops", settings.VIPTexts(s.NextHops))
		}
		if c.KeepsAddrsOffStandbys {
			t.WriteKey("local", settings.LocalOnOwner)
			t.WriteKey("nonlocal_bind", true)
		}
	}
	if c.IsModeSingle() && c.PrimaryCheck == "" {
		t.WriteKey("prefer", s.Preferred)
		t.WriteKey("priorities", fitPriorities(s))
		renderFailback(c, t, s)
	}
	if c.DividesByClientAddr && (c.IsSticky || c.IsTargetLocal() || s.LacksServices) {
		t.WriteKey("sense", "src-addr")
	}
	if getsFullNAT(c, s) {
		t.WriteKey("full_nat", true)
	} else if len(s.Addrs) > 0 && !c.IsModeSpread() {
		t.WriteKey("backend", settings.BackendAuto)
	}
	target := c.Target
	if s.LacksServices {
		target = request.TargetLocal
	}
	t.WriteKey("target", target)
	if target == request.TargetLocal {
		renderNamedServices(c, t, s)
	} else if !c.IsModeSingle() && !c.IsModeSpread() {
		t.WriteString("# A persistent firewall mark keeps each client on one director for all services\n# of these addresses. A SIP service does so only for itself.\n")
		t.WriteKey("gather", settings.GatherMarks.String())
	}
	renderAccept(t, s)
	renderFastPath(c, t, s)
	if in := s.NATInside; in != nil {
		t.WriteSectionHeader("[share.inside]")
		t.WriteKey("interface", in.Device)
		t.WriteKey("address", in.String())
		t.WriteKey("mac", deriveMAC(c, in.Addr))
		t.WriteKey("networks", printable.Strings(in.Networks))
	}
}

func renderRoutedShare(c spec.Cluster, t *configdir.TOMLWriter, s *spec.Share) {
	t.WriteList("addresses", settings.VIPTexts(c.ListRoutedPrefixes(s)))
	t.WriteKey("mode", c.Mode)
	t.WriteKey("prefer", s.Preferred)
	if c.ElectsOwner() && (c.IsTargetLocal() || s.NoFailback) {
		renderFailback(c, t, s)
	}
	t.WriteKey("target", c.Target)
	if c.IsTargetLocal() {
		renderNamedServices(c, t, s)
	}
	renderAccept(t, s)
	renderFastPath(c, t, s)
}

func renderAccept(t *configdir.TOMLWriter, s *spec.Share) {
	if s.HidesOwnPorts {
		t.WriteString("# As with no_accept or vrrp_strict, the directors' own ports do not answer at these addresses.\n")
		t.WriteKey("accept", false)
	}
}

// renderFailback writes the key even if it has the default, because directors of 0.6.0 have another one.
// A converted pair keeps its old behaviour. A new server on the directors keeps its connections.
func renderFailback(c spec.Cluster, t *configdir.TOMLWriter, s *spec.Share) {
	failsBack := !s.NoFailback
	if len(c.Source.Groups) == 0 {
		failsBack = !c.IsTargetLocal()
	}
	t.WriteKey("failback", failsBack)
	if failsBack && s.FailbackDelay > 0 {
		t.WriteKey("failback_delay", s.FailbackDelay.String())
	}
}

// formatOwnerAddrs returns share.addresses for local = "owner".
func formatOwnerAddrs(s *spec.Share) (all []string) {
	for _, v := range s.DistinctAddrs() {
		text := v.String()
		if v.PrefixLen > 0 {
			text += "/" + strconv.Itoa(v.PrefixLen)
		}
		// Without further words, the first address of a network would stand for all of it.
		if v.Device != s.Device || v.IsFirstOfNetwork() {
			text += " dev " + v.Device
		}
		all = append(all, strings.TrimSpace(text+" "+v.Options))
	}
	return all
}

func getsFullNAT(c spec.Cluster, s *spec.Share) bool {
	return c.HasFullNAT && len(s.Addrs) > 0 && !s.LacksServices
}

func renderFastPath(c spec.Cluster, t *configdir.TOMLWriter, s *spec.Share) {
	if c.FastPath == "" || c.FastPath == settings.FastPathOff || !c.SuitsFastPath(s) {
		return
	}
	t.WriteString("# Established flows bypass IPVS. The firewall sees about one packet of a flow each second.\n")
	t.WriteKey("fast_path", c.FastPath)
}

func renderNamedServices(c spec.Cluster, t *configdir.TOMLWriter, s *spec.Share) {
	services := s.ListNamedServices()
	if len(services) > settings.MaxServices {
		c.Remarkf(spec.InSaruFile, "share.services has room for %d of the %d services, so it names only those of UDP that fit, and probe_ports has the TCP ports; to have each judged by itself, use several shares",
			settings.MaxServices, len(services))
		t.WriteKey("probe_ports", listTCPPorts(services))
		services = slices.DeleteFunc(services, func(v settings.Service) bool { return !v.IsUDP })
		services = services[:min(len(services), settings.MaxServices)]
	}
	if len(services) > 0 {
		t.WriteList("services", printable.Strings(services))
	}
}

func listTCPPorts(services []settings.Service) (ports []int) {
	for _, v := range services {
		if !v.IsUDP {
			ports = lists.AppendUnique(ports, int(v.Port))
		}
	}
	return ports
}

// fitPriorities returns share.priorities for the final share.prefer, which a flag may have set.
func fitPriorities(s *spec.Share) []int {
	if len(s.Priorities) < 2 || len(s.Priorities) == len(s.Preferred)+1 {
		return s.Priorities
	}
	return append(slices.Repeat(s.Priorities[:1], min(len(s.Preferred), 1)), s.Priorities[len(s.Priorities)-1])
}

// chooseMAC returns share.mac. In mode forward that of the present file stays, because hosts may still have it.
func chooseMAC(c spec.Cluster, s *spec.Share) string {
	if c.Mode != settings.ModeForward.String() {
		return deriveMAC(c, s.Addrs[0].Addr)
	}
	addrs := printable.Strings(s.DistinctAddrs())
	for _, present := range c.Present.PeekSections().Shares {
		if slices.ContainsFunc(present.Addresses, func(a string) bool { return slices.Contains(addrs, a) }) {
			return present.MAC
		}
	}
	return ""
}

// deriveMAC derives a locally administered MAC from an address, so that two clusters on one
// LAN differ. It returns "" in the modes without a shared MAC.
func deriveMAC(c spec.Cluster, a netip.Addr) string {
	if c.Mode != settings.ModeFlood.String() {
		return ""
	}
	mac := net.HardwareAddr{0x02, 's', 0, 0, 0, 0}
	for i, b := range a.AsSlice() {
		mac[2+i%4] ^= b
	}
	return mac.String()
}

func writeTexts(t *configdir.TOMLWriter, key string, values []spec.LocatedText) {
	if len(values) > 0 {
		t.WriteList(key, listTexts(values))
	}
}

func listTexts(values []spec.LocatedText) (texts []string) {
	for _, v := range values {
		texts = lists.AppendUnique(texts, v.Text)
	}
	return texts
}

// listUnmatchedAddrs returns control.unmatched, so that a converted installation with a gateway, or
// with a service at an address that saru does not manage, is healthy.
func listUnmatchedAddrs(c spec.Cluster) []string {
	if len(c.Services) == 0 {
		return nil
	}
	var vips, known []netip.Prefix
	for _, s := range c.Shares {
		if c.IsModeRouted() {
			vips = c.ListRoutedPrefixes(s)
			continue
		}
		for _, v := range s.DistinctAddrs() {
			vips = append(vips, spec.HostPrefix(v.Addr))
		}
		if s.NATInside != nil {
			known = append(known, spec.HostPrefix(s.NATInside.Addr))
		}
	}
	for _, a := range c.Directors {
		known = append(known, spec.HostPrefix(a))
	}
	ids := unmatched.ListIDs(c.Services)
	return append(settings.VIPTexts(unmatched.FindAddrsWithoutService(vips, nil, ids)), printable.Strings(unmatched.FindUnknownAddrs(append(known, vips...), ids))...)
}

// renderOverrides writes a section for each form of a share that differs from this director's.
//
// BUG(convert): An address that --gateway or --address adds gets this director's interface name on all directors,
// unless it is on the first interface of VRRP.
func renderOverrides(c spec.Cluster, t *configdir.TOMLWriter, s *spec.Share) {
	var bodies []string
	directorsOf := map[string][]string{}
	for i, theirs := range s.OnPartners {
		if body := renderDifferences(c, s, theirs); body != "" {
			bodies = lists.AppendUnique(bodies, body)
			directorsOf[body] = append(directorsOf[body], c.Source.Partners[i].Addr.String())
		}
	}
	for _, body := range bodies {
		t.WriteSectionHeader("[[share.override]]")
		t.WriteKey("directors", directorsOf[body])
		t.WriteString(body)
	}
}

func renderDifferences(c spec.Cluster, own, theirs *spec.Share) string {
	var t configdir.TOMLWriter
	if theirs.Device != own.Device && !c.IsModeRouted() {
		t.WriteKey("interface", theirs.Device)
	}
	writeIfDifferent := func(key string, own, theirs []string) {
		if !slices.Equal(own, theirs) {
			t.WriteList(key, theirs)
		}
	}
	if c.IsLocalOnOwner() {
		writeIfDifferent("addresses", formatOwnerAddrs(own), formatOwnerAddrs(theirs))
		writeIfDifferent("routes", listTexts(own.Routes), listTexts(theirs.Routes))
		writeIfDifferent("rules", listTexts(own.Rules), listTexts(theirs.Rules))
	}
	if theirs.NoFailback != own.NoFailback {
		t.WriteKey("failback", !theirs.NoFailback)
	}
	if theirs.FailbackDelay != own.FailbackDelay {
		t.WriteKey("failback_delay", theirs.FailbackDelay.String())
	}
	var ownNotify, theirNotify configdir.TOMLWriter
	renderNotifySection(c, &ownNotify, own, configdir.OverrideNotifyHeader)
	renderNotifySection(c, &theirNotify, theirs, configdir.OverrideNotifyHeader)
	switch {
	case bytes.Equal(ownNotify.Bytes(), theirNotify.Bytes()):
	case theirNotify.Len() == 0:
		t.WriteSectionHeader(configdir.OverrideNotifyHeader)
		t.WriteString("# These directors notify nobody.\n")
	default:
		t.Write(theirNotify.Bytes())
	}
	return t.String()
}
