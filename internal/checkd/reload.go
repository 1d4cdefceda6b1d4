package checkd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"saru/health"
	"saru/internal/base/input"
	"saru/internal/base/printable"
	"saru/internal/checkd/api"
	"saru/internal/checkd/loader"
	"saru/internal/checkd/preflight"
	"saru/internal/checkd/settings"
	"saru/internal/daemon/eventlog"
	"saru/internal/interdaemon/inherit"
)

// fileWatchInterval is how often the daemon looks at ldirectord.cf and maintenance_dir.
const fileWatchInterval = time.Second

// peerReloadRetryInterval is the pause before the configuration file is read again, after a reload
// that a peer triggered has failed.
const peerReloadRetryInterval = 10 * time.Second

// errLoadSuperseded ends a load that nobody asked for, because an operator's reload has come.
var errLoadSuperseded = errors.New("a reload was requested meanwhile")

// A reloader replaces the configuration: on request, at SIGHUP, when a peer does, and
// when ldirectord.cf changes.
type reloader struct {
	daemon         *daemon
	source         configSource
	reloadRequests chan reloadRequest

	// peerReloadRetry fires when a failed reload that a peer triggered is to be tried again. It is
	// nil unless the error in the status comes only from such a reload. Only the goroutine of
	// run uses it.
	peerReloadRetry <-chan time.Time

	// mu is held to replace activeConfig, which the dnsUpdater does too.
	mu                              sync.Mutex
	activeConfig                    atomic.Pointer[activeConfig]
	acceptedReloads, refusedReloads atomic.Uint64
}

// A reloadRequest is an operator's request. The zero value stands for SIGHUP.
type reloadRequest struct {
	// guardsKeys has the effect of settings.Cluster.GuardsKeys.
	guardsKeys bool
	done       chan<- error
}

// An activeConfig is the configuration in use. It is never modified.
type activeConfig struct {
	*settings.Settings
	text   []byte
	status api.Configuration
}

func newReloader(d *daemon) *reloader {
	return &reloader{daemon: d, source: configSource{path: d.ConfigPath, loader: d.Loader, saruFile: inherit.Read(d.ConfigPath)}, reloadRequests: make(chan reloadRequest)}
}

func (r *reloader) run(ctx context.Context) error {
	tick := time.NewTicker(fileWatchInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case req := <-r.reloadRequests:
			req.done <- r.reload(ctx, req.guardsKeys)
		case <-r.daemon.ReloadSignals:
			r.reload(ctx, false)
		case <-tick.C:
			if r.source.needsReload() {
				r.recordOutcome(r.reloadChangedFile(ctx))
			}
		case <-r.daemon.node.ConfigRereadRequests():
			r.reloadWithPeer(ctx)
		case <-r.peerReloadRetry:
			r.reloadWithPeer(ctx)
		}
	}
}

// requestReload asks the goroutine of run to reload, and waits for the result.
func (r *reloader) requestReload(ctx context.Context, guardsKeys bool) error {
	done := make(chan error, 1)
	select {
	case r.reloadRequests <- reloadRequest{guardsKeys, done}:
		return <-done
	case <-ctx.Done():
		return ctx.Err()
	}
}

// reload loads and applies the file. An error also goes to the log and the status.
func (r *reloader) reload(ctx context.Context, guardsKeys bool) error {
	saruFileInUse := r.source.saruFile
	r.source.saruFile = inherit.Read(r.source.path)
	conf, err := r.source.load(ctx)
	r.daemon.files.Recheck()
	if err == nil && saruFileInUse.Expects("checkd", true) && conf.Cluster.KeyFile != r.activeConfig.Load().Cluster.KeyFile {
		// The key may have fallen back to its default. The node refuses the loss of the directors.
		err = r.source.saruFile.RefuseAbsence("checkd")
	}
	if err = cmp.Or(input.CheckReloadable(r.source.path), err); err == nil {
		conf.Cluster.GuardsKeys = conf.Cluster.GuardsKeys || guardsKeys
		err = r.awaitPeersAndApply(ctx, conf)
	}
	if err != nil {
		r.source.saruFile = saruFileInUse
	}
	return r.recordOutcome(err)
}

// loadInterruptibly loads from a source, unless an operator's reload comes first. A silent
// name server would hold the operator's reload up, so that reload is done at once, and the
// error is errLoadSuperseded.
func (r *reloader) loadInterruptibly(ctx context.Context, s *configSource) (conf *loader.LoadedConfig, err error) {
	loading, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		conf, err = s.load(loading)
	}()
	var req reloadRequest
	select {
	case <-ended:
		return conf, err
	case req = <-r.reloadRequests:
	case <-r.daemon.ReloadSignals:
	}
	cancel()
	<-ended
	if result := r.reload(ctx, req.guardsKeys); req.done != nil {
		req.done <- result
	}
	return nil, errLoadSuperseded
}

// reloadChangedFile reloads because ldirectord.cf has changed. It refuses a file that has lost
// more than half of the services: a half-copied file is valid too, and a deleted service loses
// its connections. The operator must then reload explicitly.
func (r *reloader) reloadChangedFile(ctx context.Context) error {
	conf, err := r.loadInterruptibly(ctx, &r.source)
	if err != nil {
		return err
	}
	if had, has := len(r.activeConfig.Load().Services), len(conf.Services); 2*has < had {
		return fmt.Errorf("%s: only %d of %d services are left; if the file is complete, run 'checkd reload'", cmp.Or(conf.LdirectordPath, r.source.path), has, had)
	}
	return r.awaitPeersAndApply(ctx, conf)
}

// reloadWithPeer reads the configuration file because a peer has a different configuration. It
// reloads only if the file here is the one that a peer proposes or uses, since any other file
// may be half edited. The call repeats while a peer differs, so an error is recorded only
// once. The error leaves the status when its cause ends, unless it has replaced the error of
// an ordinary reload.
func (r *reloader) reloadWithPeer(ctx context.Context) {
	_, hadFullNAT := r.source.saruFile.FindFullNAT()
	if _, hasFullNAT := inherit.Read(r.source.path).FindFullNAT(); hasFullNAT != hadFullNAT {
		// The new services need the new saru, so they wait for this director's restart.
		return
	}
	trial := r.source
	conf, err := r.loadInterruptibly(ctx, &trial)
	if errors.Is(err, errLoadSuperseded) {
		return
	}
	shown := r.activeConfig.Load().status.ReloadErrors
	ownsErrors := shown == nil || r.peerReloadRetry != nil
	if err == nil {
		if !r.daemon.node.IsProposedByPeer(&conf.Config) {
			if r.peerReloadRetry != nil {
				r.setStatusErrors(nil)
			}
			r.peerReloadRetry = nil
			return
		}
		r.source = trial
		err = r.awaitPeersAndApply(ctx, conf)
	}
	if err == nil || err.Error() != strings.Join(shown, "\n") {
		r.recordOutcome(err)
	}
	if err != nil && ownsErrors {
		r.peerReloadRetry = time.After(peerReloadRetryInterval)
	}
}

// awaitPeersAndApply waits until the peers are ready for conf, and then applies it.
func (r *reloader) awaitPeersAndApply(ctx context.Context, conf *loader.LoadedConfig) error {
	if conf.SocketPath != r.activeConfig.Load().SocketPath {
		return fmt.Errorf("%s: control.socket cannot change at a reload; restart checkd, which disturbs no traffic", r.source.path)
	}
	metricsAddr, err := conf.ResolveMetricsAddr(ctx)
	if err != nil {
		return err
	}
	if err := r.daemon.state.refuseIncomplete(conf); err != nil {
		return err
	}
	// A configuration that has such a server already must still take other changes.
	if err := preflight.CheckFamilies(conf.Services); err != nil && preflight.CheckFamilies(r.activeConfig.Load().Services) == nil {
		return fmt.Errorf("%s: %w", r.source.path, err)
	}
	if err := r.daemon.node.ReloadClusterSettings(ctx, conf.Cluster); err != nil {
		return err
	}
	r.daemon.dns.prefetchNewNames(ctx, conf.Settings)
	r.daemon.node.AgreeOnReload(ctx, &conf.Config)
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := r.apply(conf); err != nil {
		return err
	}
	r.daemon.metricsServer.SetAddress(metricsAddr)
	return nil
}

func (r *reloader) apply(conf *loader.LoadedConfig) error {
	d := r.daemon
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := d.dns.configure(conf); err != nil {
		return err
	}
	d.state.recordCompleteness(conf)
	d.checkResults.retainOnly(conf.Probes)
	d.shortages.configure(&conf.Config)
	d.checkScheduler.LimitPrograms(conf.MaxPrograms)
	d.tableKeeper.setTimeouts(conf.Timeouts)
	d.alerts.Configure(conf.Settings)
	r.activeConfig.Store(&activeConfig{conf.Settings, conf.Text, api.Configuration{
		File: r.source.path, Digest: d.node.Status().ConfigDigest, LoadedAt: time.Now(), Remarks: conf.Remarks,
	}})
	d.events.info(eventlog.KindSettings, "loaded %s: %s, %s",
		r.source.path, printable.Count(len(conf.Services), "service", "services"), printable.Count(len(conf.Probes), "check", "checks"))
	for _, remark := range slices.Concat(conf.Remarks, preflight.SysctlAdvice(&conf.Config), d.shortages.neighbourWarnings()) {
		d.events.log.Warn(remark)
	}
	return nil
}

// recordOutcome counts a reload as accepted or refused, and reports its error, which it
// returns.
func (r *reloader) recordOutcome(err error) error {
	if errors.Is(err, errLoadSuperseded) || errors.Is(err, input.ErrStopped) {
		return err
	}
	r.peerReloadRetry = nil
	if err == nil {
		r.acceptedReloads.Add(1)
		return nil
	}
	lines := strings.Split(err.Error(), "\n")
	r.setStatusErrors(lines)
	r.refusedReloads.Add(1)
	r.daemon.events.warn(eventlog.KindSettings, "reload refused, the old configuration stays: %s", strings.Join(lines, "; "))
	return err
}

func (r *reloader) setStatusErrors(lines []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	next := *r.activeConfig.Load()
	next.status.ReloadErrors = lines
	r.activeConfig.Store(&next)
}

// retryIntervalByCheck has what the digest leaves out: the retry intervals, and in the IDs the
// sources and interfaces.
func (c *activeConfig) retryIntervalByCheck() map[health.TargetCheckID]time.Duration {
	intervals := map[health.TargetCheckID]time.Duration{}
	for _, p := range cmp.Or(c.Template, &c.Config).Probes {
		intervals[p.ID] = p.Check.RetryInterval
	}
	return intervals
}

// listChanges words the differences between two configurations for an operator. It never returns nil.
func listChanges(before, after *activeConfig) []string {
	changes := []string{}
	add := func(hasChanged bool, format string, args ...any) {
		if hasChanged {
			changes = append(changes, fmt.Sprintf(format, args...))
		}
	}
	add(before.status.Digest != after.status.Digest || !maps.Equal(before.retryIntervalByCheck(), after.retryIntervalByCheck()),
		"the services or checks have changed (%s, %s)",
		printable.Count(len(after.Services), "service", "services"), printable.Count(len(after.Probes), "check", "checks"))
	add(before.Cluster.ListDirectors() != after.Cluster.ListDirectors(), "the directors are %s", after.Cluster.ListDirectors())
	add(before.Cluster.Gateway != after.Cluster.Gateway, "cluster.gateway has changed")
	add(!reflect.DeepEqual(before.Alerts, after.Alerts) || before.Mail != after.Mail, "the alerts have changed")
	add(!reflect.DeepEqual(before.DNS, after.DNS), "[dns] has changed")
	add(before.MaintenanceDir != after.MaintenanceDir, "maintenance_dir has changed")
	add(before.MetricsAddr != after.MetricsAddr, "control.metrics has changed")
	add(before.MaxPrograms != after.MaxPrograms, "max_programs has changed")
	add(before.Timeouts != after.Timeouts, "timeouts has changed")
	return changes
}
