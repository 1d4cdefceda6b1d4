// Package reload reads checkd's configuration at the start, and replaces it: on request, at SIGHUP,
// when a peer does, and when ldirectord.cf changes. source.go reads and watches the file, startup.go
// waits until the machine fits it, and reload.go hands it to the other parts.
package reload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"saru/health/checker"
	"saru/internal/base/input"
	"saru/internal/base/printable"
	"saru/internal/checkd/alert"
	"saru/internal/checkd/api"
	"saru/internal/checkd/cluster"
	"saru/internal/checkd/discovery"
	"saru/internal/checkd/events"
	"saru/internal/checkd/loader"
	"saru/internal/checkd/preflight"
	"saru/internal/checkd/results"
	"saru/internal/checkd/settings/active"
	"saru/internal/checkd/state"
	"saru/internal/daemon/eventlog"
	"saru/internal/daemon/filewatch"
	"saru/internal/daemon/metrics"
	"saru/internal/interdaemon/inherit"
)

// fileWatchInterval is how often the daemon looks at ldirectord.cf.
const fileWatchInterval = time.Second

// peerReloadRetryInterval is the pause before the configuration file is read again, after a reload
// that a peer triggered has failed.
const peerReloadRetryInterval = 10 * time.Second

// errLoadSuperseded ends a load that nobody asked for, because an operator's reload has come.
var errLoadSuperseded = errors.New("a reload was requested meanwhile")

// Parts are what a Reloader works with.
type Parts struct {
	Source    *Source
	Config    *active.Holder
	Node      *cluster.Node
	State     *state.File
	Events    *events.Log
	Discovery *discovery.Updater
	Scheduler *checker.Scheduler
	Shortages *results.Shortages
	Alerts    *alert.Sender
	Files     *filewatch.Watcher
	Metrics   *metrics.Server
	// Signals request a reload.
	Signals <-chan os.Signal
}

// A Reloader replaces the configuration.
type Reloader struct {
	Parts
	reloadRequests chan reloadRequest

	// peerReloadRetry fires when a failed reload that a peer triggered is to be tried again. It is
	// nil unless the error in the status comes only from such a reload. Only the goroutine of
	// Run uses it.
	peerReloadRetry <-chan time.Time
}

// A reloadRequest is an operator's request. The zero value stands for SIGHUP.
type reloadRequest struct {
	// guardsKeys has the effect of settings.Cluster.GuardsKeys.
	guardsKeys bool
	done       chan<- error
}

// New returns a Reloader, which needs Start before Run.
func New(p Parts) *Reloader { return &Reloader{Parts: p, reloadRequests: make(chan reloadRequest)} }

// Start applies the first configuration.
func (r *Reloader) Start(ctx context.Context, conf *loader.LoadedConfig) error {
	r.Discovery.PrefetchNewNames(ctx, conf.Settings)
	return r.apply(conf)
}

// Run reloads whenever there is a reason.
func (r *Reloader) Run(ctx context.Context) error {
	tick := time.NewTicker(fileWatchInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case req := <-r.reloadRequests:
			req.done <- r.reload(ctx, req.guardsKeys)
		case <-r.Signals:
			r.reload(ctx, false)
		case <-tick.C:
			if r.Source.needsReload() {
				r.recordOutcome(r.reloadChangedFile(ctx))
			}
		case <-r.Node.ConfigRereadRequests():
			r.reloadWithPeer(ctx)
		case <-r.peerReloadRetry:
			r.reloadWithPeer(ctx)
		}
	}
}

// Request asks the goroutine of Run to reload, and waits for the result.
func (r *Reloader) Request(ctx context.Context, guardsKeys bool) error {
	done := make(chan error, 1)
	select {
	case r.reloadRequests <- reloadRequest{guardsKeys, done}:
		return <-done
	case <-ctx.Done():
		return ctx.Err()
	}
}

// reload loads and applies the file. An error also goes to the log and the status.
func (r *Reloader) reload(ctx context.Context, guardsKeys bool) error {
	saruFileInUse := r.Source.saruFile
	r.Source.saruFile = inherit.Read(r.Source.path)
	conf, err := r.Source.load(ctx)
	r.Files.Recheck()
	if err == nil && saruFileInUse.Expects("checkd", true) && conf.Cluster.KeyFile != r.Config.Load().Cluster.KeyFile {
		// The key may have fallen back to its default. The node refuses the loss of the directors.
		err = r.Source.saruFile.RefuseAbsence("checkd")
	}
	if err = cmp.Or(input.CheckReloadable(r.Source.path), err); err == nil {
		conf.Cluster.GuardsKeys = conf.Cluster.GuardsKeys || guardsKeys
		err = r.awaitPeersAndApply(ctx, conf)
	}
	if err != nil {
		r.Source.saruFile = saruFileInUse
	}
	return r.recordOutcome(err)
}

// loadInterruptibly loads from a source, unless an operator's reload comes first. A silent
// name server would hold the operator's reload up, so that reload is done at once, and the
// error is errLoadSuperseded.
func (r *Reloader) loadInterruptibly(ctx context.Context, s *Source) (conf *loader.LoadedConfig, err error) {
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
	case <-r.Signals:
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
func (r *Reloader) reloadChangedFile(ctx context.Context) error {
	conf, err := r.loadInterruptibly(ctx, r.Source)
	if err != nil {
		return err
	}
	if had, has := len(r.Config.Load().Services), len(conf.Services); 2*has < had {
		return fmt.Errorf("%s: only %d of %d services are left; if the file is complete, run 'checkd reload'", cmp.Or(conf.LdirectordPath, r.Source.path), has, had)
	}
	return r.awaitPeersAndApply(ctx, conf)
}

// reloadWithPeer reads the configuration file because a peer has a different configuration. It
// reloads only if the file here is the one that a peer proposes or uses, since any other file
// may be half edited. The call repeats while a peer differs, so an error is recorded only
// once. The error leaves the status when its cause ends, unless it has replaced the error of
// an ordinary reload.
func (r *Reloader) reloadWithPeer(ctx context.Context) {
	_, hadFullNAT := r.Source.saruFile.FindFullNAT()
	if _, hasFullNAT := inherit.Read(r.Source.path).FindFullNAT(); hasFullNAT != hadFullNAT {
		// The new services need the new saru, so they wait for this director's restart.
		return
	}
	trial := *r.Source
	conf, err := r.loadInterruptibly(ctx, &trial)
	if errors.Is(err, errLoadSuperseded) {
		return
	}
	shown := r.Config.Load().Status.ReloadErrors
	ownsErrors := shown == nil || r.peerReloadRetry != nil
	if err == nil {
		if !r.Node.IsProposedByPeer(&conf.Config) {
			if r.peerReloadRetry != nil {
				r.setStatusErrors(nil)
			}
			r.peerReloadRetry = nil
			return
		}
		*r.Source = trial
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
func (r *Reloader) awaitPeersAndApply(ctx context.Context, conf *loader.LoadedConfig) error {
	if conf.SocketPath != r.Config.Load().SocketPath {
		return fmt.Errorf("%s: control.socket cannot change at a reload; restart checkd, which disturbs no traffic", r.Source.path)
	}
	metricsAddr, err := conf.ResolveMetricsAddr(ctx)
	if err != nil {
		return err
	}
	if err := r.State.RefuseIncomplete(conf); err != nil {
		return err
	}
	// A configuration that has one of these two mistakes already must still take other changes.
	if err := preflight.CheckFamilies(conf.Services); err != nil && preflight.CheckFamilies(r.Config.Load().Services) == nil {
		return fmt.Errorf("%s: %w", r.Source.path, err)
	}
	if conf.SlowStartErr != nil && r.Config.Load().SlowStartErr == nil {
		return conf.SlowStartErr
	}
	if err := r.Node.ReloadClusterSettings(ctx, conf.Cluster); err != nil {
		return err
	}
	r.Discovery.PrefetchNewNames(ctx, conf.Settings)
	r.Node.AgreeOnReload(ctx, &conf.Config)
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := r.apply(conf); err != nil {
		return err
	}
	r.Metrics.SetAddress(metricsAddr)
	return nil
}

func (r *Reloader) apply(conf *loader.LoadedConfig) error {
	r.Config.Lock()
	defer r.Config.Unlock()
	if err := r.Discovery.Configure(conf); err != nil {
		return err
	}
	r.State.RecordCompleteness(conf)
	r.Scheduler.LimitPrograms(conf.MaxPrograms)
	r.Alerts.Configure(conf.Settings)
	r.Config.Store(&active.Config{Settings: conf.Settings, Text: conf.Text, Status: api.Configuration{
		File: r.Source.path, Digest: r.Node.Status().ConfigDigest, LoadedAt: time.Now(), Remarks: conf.Remarks,
	}})
	r.Events.Infof(eventlog.KindSettings, "loaded %s: %s, %s",
		r.Source.path, printable.Count(len(conf.Services), "service", "services"), printable.Count(len(conf.Probes), "check", "checks"))
	for _, remark := range slices.Concat(conf.Remarks, r.Shortages.NeighbourWarnings()) {
		r.Events.Logger.Warn(remark)
	}
	return nil
}

// recordOutcome counts a reload as accepted or refused, and reports its error, which it
// returns.
func (r *Reloader) recordOutcome(err error) error {
	if errors.Is(err, errLoadSuperseded) || errors.Is(err, input.ErrStopped) {
		return err
	}
	r.peerReloadRetry = nil
	if err == nil {
		r.Config.AcceptedReloads.Add(1)
		return nil
	}
	lines := strings.Split(err.Error(), "\n")
	r.setStatusErrors(lines)
	r.Config.RefusedReloads.Add(1)
	r.Events.Warnf(eventlog.KindSettings, "reload refused, the old configuration stays: %s", strings.Join(lines, "; "))
	return err
}

func (r *Reloader) setStatusErrors(lines []string) {
	r.Config.Lock()
	defer r.Config.Unlock()
	next := *r.Config.Load()
	next.Status.ReloadErrors = lines
	r.Config.Store(&next)
}
