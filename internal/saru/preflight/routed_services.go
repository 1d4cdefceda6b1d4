package preflight

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"

	"saru/internal/checkd/loader"
	"saru/internal/config"
	"saru/internal/saru/services"
	"saru/internal/saru/settings"
	"saru/ipvs"
)

// checkRoutedServices returns an error for each rule of mode routed that a service breaks.
func checkRoutedServices(ctx context.Context, w io.Writer, cfg *settings.Config) error {
	isChecked := func(s *settings.Share) bool { return s.Mode.IsRouted() && s.UsesIPVS }
	if !slices.ContainsFunc(cfg.Shares, isChecked) {
		return nil
	}
	all, sloppy := readPresentAndConfiguredServices(ctx, w, cfg), services.ReadSloppyMode()
	var errs []error
	// A share on a LAN does not start in sloppy mode.
	isSloppyAdvised := !sloppy.TCP
	for _, s := range cfg.Shares {
		if isSloppyAdvised = isSloppyAdvised && (!s.UsesIPVS || isChecked(s) && services.GainsFromSloppyTCP(s, all)); !isChecked(s) {
			continue
		}
		for _, f := range services.CheckRoutedRules(s, all, sloppy) {
			if f.IsActive() {
				errs = append(errs, config.Invalidf("in mode routed %s: %s", f.Impact, f.Text()))
			}
		}
	}
	switch {
	case len(errs) > 0:
	case len(all) == 0:
		fmt.Fprintln(w, "services       none yet; check again once IPVS has them, since mode routed has rules for persistence, FTP and NAT")
	case isSloppyAdvised:
		fmt.Fprintln(w, "services       fit mode routed; all use mh for TCP, so net.ipv4.vs.sloppy_tcp = 1 would also save connections that the mirror misses")
	default:
		fmt.Fprintln(w, "services       fit mode routed")
	}
	return errors.Join(errs...)
}

// readPresentAndConfiguredServices returns the services in IPVS, and those of the checkd.toml
// beside saru's file, which IPVS lacks before checkd's start.
func readPresentAndConfiguredServices(ctx context.Context, w io.Writer, cfg *settings.Config) []services.RoutedService {
	all, err := services.ReadRoutedServices()
	if err != nil && !errors.Is(err, ipvs.ErrNotSupported) {
		fmt.Fprintf(w, "services       in IPVS: not checked: %v\n", err)
	}
	path := filepath.Join(filepath.Dir(cfg.Path), "checkd.toml")
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		return all
	}
	l := loader.Loader{Files: loader.OSFiles{}, Resolver: net.DefaultResolver}
	configured, err := l.Load(ctx, path)
	if err != nil {
		fmt.Fprintf(w, "services       of %s: not checked; 'checkd check' says why\n", path)
		return all
	}
	return append(all, services.FromConfigured(configured.Services)...)
}
