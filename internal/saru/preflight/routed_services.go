package preflight

import (
	"errors"
	"net/netip"
	"slices"

	"saru/health"
	"saru/internal/config"
	"saru/internal/daemon/checklist"
	"saru/internal/saru/host/services"
	"saru/internal/saru/host/tcpconns"
	"saru/internal/saru/routedmode/advertise"
	"saru/internal/saru/settings"
	"saru/ipvs"
)

// checkRoutedServices returns an error for each rule of the modes routed and spread that a service breaks.
// configured are the services of checkd's file, which IPVS lacks before checkd's start.
func checkRoutedServices(l *checklist.List, cfg *settings.Config, configured []health.Service) error {
	isChecked := func(s *settings.Share) bool { return s.HasNoFilter() && s.UsesIPVS }
	first := slices.IndexFunc(cfg.Shares, isChecked)
	if first < 0 {
		return nil
	}
	mode := cfg.Shares[first].Mode
	all, err := services.ReadRoutedServices()
	if err != nil && !errors.Is(err, ipvs.ErrNotSupported) {
		l.Notef("services", "in IPVS: not checked: %v", err)
	}
	all, sloppy := append(all, services.FromConfigured(configured)...), services.ReadSloppyMode()
	var errs []error
	// A share on a LAN does not start in sloppy mode.
	isSloppyAdvised := !sloppy.TCP
	for _, s := range cfg.Shares {
		isSloppyAdvised = isSloppyAdvised && (!s.UsesIPVS || s.Mode.IsRouted() && services.GainsFromSloppyTCP(s, all))
		if !isChecked(s) {
			continue
		}
		for _, f := range services.CheckRoutedRules(s, all, sloppy) {
			if f.IsActive() {
				errs = append(errs, config.Invalidf("in mode %s %s: %s", s.Mode, f.Impact, f.Text()))
			}
		}
	}
	switch {
	case len(errs) > 0:
	case len(all) == 0:
		l.Notef("services", "none yet; check again once IPVS has them, since mode %s has rules for persistence, FTP and NAT", mode)
	case isSloppyAdvised:
		l.Notef("services", "fit mode routed; all use mh for TCP, so net.ipv4.vs.sloppy_tcp = 1 would also save connections that the mirror misses")
	default:
		l.Detailf("services", "fit mode %s", mode)
	}
	return errors.Join(errs...)
}

// listStrictFilters warns of a reverse path filter that drops the clients of a routed share.
func listStrictFilters(l *checklist.List, cfg *settings.Config) {
	var vips []netip.Prefix
	for _, s := range cfg.Shares {
		if s.HasRoutes() {
			vips = append(vips, s.VIPs...)
		}
	}
	if vips == nil {
		return
	}
	peers, _ := tcpconns.ListPeers(advertise.BGPPort) // Without peers there is nothing to tell.
	if impact, cause, remedy := advertise.DescribeStrictFilter(vips, peers); cause != "" {
		l.Warnf("routing", "%s: %s; %s", impact, cause, remedy)
	}
}
