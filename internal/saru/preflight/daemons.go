package preflight

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"saru/health"
	"saru/internal/checkd/loader"
	checkdpreflight "saru/internal/checkd/preflight"
	"saru/internal/config"
	"saru/internal/daemon/checklist"
	"saru/internal/interdaemon/inherit"
	"saru/internal/saru/preflight/firewall"
	"saru/internal/saru/settings"
	"saru/internal/seal"
	syncdpreflight "saru/internal/syncd/preflight"
	mirror "saru/internal/syncd/settings"
	"saru/ipvs"
)

// A daemonSet has the configurations of a director's daemons. The director has syncd and checkd
// if their files are beside saru's.
type daemonSet struct {
	saru *settings.Config
	// syncd and checkd are nil if the file is missing or wrong.
	syncd           *mirror.Settings
	checkd          *loader.LoadedConfig
	checkdEndpoints *firewall.Checkd
	errByDaemon     map[string]error
	// withoutFile lists the daemons that control.expect names, and that have no file here.
	withoutFile []string
}

func loadDaemons(ctx context.Context, cfg *settings.Config) *daemonSet {
	d := &daemonSet{saru: cfg, errByDaemon: map[string]error{}}
	first := cfg.Shares[0]
	// A witness may have a copy of the directors' files, and runs only saru.
	if !first.HasShare() {
		return d
	}
	for _, daemon := range []string{"syncd", "checkd"} {
		path := d.pathOf(daemon)
		switch _, err := os.Lstat(path); {
		case errors.Is(err, fs.ErrNotExist):
			if first.ExpectsDaemon(daemon) {
				d.withoutFile = append(d.withoutFile, daemon)
			}
		case daemon == "syncd":
			d.errByDaemon[daemon] = d.loadSyncd(path)
		default:
			d.errByDaemon[daemon] = d.loadCheckd(ctx, path)
		}
	}
	return d
}

func (d *daemonSet) pathOf(daemon string) string {
	return filepath.Join(filepath.Dir(d.saru.Path), daemon+".toml")
}

// loadCheckd reads what checkd reads at its start.
func (d *daemonSet) loadCheckd(ctx context.Context, path string) error {
	// Without a host name, no @ condition of keepalived.conf matches.
	host, _ := os.Hostname()
	host, _, _ = strings.Cut(host, ".")
	conf, err := (&loader.Loader{Files: loader.OSFiles{}, Resolver: net.DefaultResolver, KeepalivedID: host}).Load(ctx, path)
	if err == nil {
		err = conf.Inherit(inherit.Read(path))
	}
	if err != nil {
		return err
	}
	at := &firewall.Checkd{Targets: checkdpreflight.ServerAddresses(&conf.Config)}
	if !conf.Cluster.IsAlone() {
		if _, err = seal.LoadKeyring(conf.Cluster.KeyFile); err != nil {
			return err
		}
		if at.Listen, at.Peers, err = conf.Cluster.ResolveAddrs(ctx); err != nil {
			return err
		}
	}
	if at.MetricsAddr, err = conf.ResolveMetricsAddr(ctx); err != nil {
		return err
	}
	at.Targets = slices.DeleteFunc(at.Targets, netip.Addr.IsLoopback)
	d.checkd, d.checkdEndpoints = conf, at
	return nil
}

func (d *daemonSet) loadSyncd(path string) (err error) {
	if d.syncd, err = mirror.Load(path); err != nil {
		return err
	}
	// checkSyncd reports an interface that is missing.
	if place, err := d.syncd.LocateInterface(); err == nil {
		d.syncd.MetricsAddr = d.syncd.ResolveMetricsAddr(place.Addr)
	}
	return nil
}

// names lists the daemons whose configurations were read.
func (d *daemonSet) names() []string {
	names := []string{"saru"}
	if d.syncd != nil {
		names = append(names, "syncd")
	}
	if d.checkd != nil {
		names = append(names, "checkd")
	}
	return names
}

func (d *daemonSet) configuredServices() []health.Service {
	if d.checkd == nil {
		return nil
	}
	return d.checkd.Services
}

// isExpected reports whether control.expect names a daemon. Otherwise its file may be left over,
// or the daemon may run with another, so its faults are only warnings, as 0.2.0 did not read it.
func (d *daemonSet) isExpected(daemon string) bool { return d.saru.Shares[0].ExpectsDaemon(daemon) }

// loadError returns the errors in the files of the expected daemons.
func (d *daemonSet) loadError() (all error) {
	for _, daemon := range []string{"syncd", "checkd"} {
		if err := d.errByDaemon[daemon]; err != nil && d.isExpected(daemon) {
			all = errors.Join(all, fmt.Errorf("%s: %w", daemon, err))
		}
	}
	return all
}

// check does what 'syncd check' and 'checkd check' do. With hasSaruFailed it leaves out the
// causes that saru has named already.
func (d *daemonSet) check(l *checklist.List, hasSaruFailed, isVerbose bool) (all error) {
	for _, daemon := range []string{"syncd", "checkd"} {
		var own checklist.List
		err := d.errByDaemon[daemon]
		switch {
		case slices.Contains(d.withoutFile, daemon):
			own.Warnf("", "control.expect names it, but there is no %s; if it has another file, run '%s check' on that", d.pathOf(daemon), daemon)
		case daemon == "syncd" && d.syncd != nil:
			err = d.checkSyncd(&own, isVerbose)
		case daemon == "checkd" && d.checkd != nil:
			err = d.checkCheckd(&own, isVerbose)
		}
		switch {
		case err == nil:
		case hasSaruFailed && config.IsNotReady(err) && (errors.Is(err, ipvs.ErrNotSupported) || errors.Is(err, os.ErrPermission)):
		case !d.isExpected(daemon):
			own.Warnf("", "%v; if %s does not run with %s, remove that file", err, daemon, d.pathOf(daemon))
		default:
			all = errors.Join(all, fmt.Errorf("%s: %w", daemon, err))
		}
		l.Include(daemon, &own)
	}
	d.warnOfServicesUnderNAT(l)
	return errors.Join(all, d.checkDirectorsAsRealServers(l))
}

func (d *daemonSet) checkSyncd(l *checklist.List, isVerbose bool) error {
	services := d.configuredServices()
	if d.checkd == nil {
		// Another program fills IPVS. Check reports an IPVS that cannot be read.
		services, _ = readIPVSServices()
	}
	if err := syncdpreflight.CheckServers(d.syncd, services); err != nil {
		return err
	}
	return syncdpreflight.Check(l, d.syncd, isVerbose)
}

func (d *daemonSet) checkCheckd(l *checklist.List, isVerbose bool) error {
	if err := d.checkd.SlowStartErr; err != nil {
		return err
	}
	inherit.ListOrigins(l, d.checkd.Origins)
	for _, remark := range d.checkd.Remarks {
		l.Detailf("remark", "%s", remark)
	}
	if n := len(d.checkd.Remarks); n > 0 && !isVerbose {
		l.Notef("remarks on its file", "%d, which 'saru check --verbose' shows", n)
	}
	return checkdpreflight.CompareWithKernel(l, d.checkd.Settings)
}
