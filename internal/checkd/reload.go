package checkd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"saru/internal/checkd/api"
	"saru/internal/checkd/loader"
	"saru/internal/checkd/settings"
	"saru/internal/eventlog"
)

// fileWatchInterval is how often the daemon looks at ldirectord.cf and maintenance_dir.
const fileWatchInterval = time.Second

// rereadRetryInterval is the pause before the configuration file is read again, after a reload
// that a peer triggered has failed.
const rereadRetryInterval = 10 * time.Second

// errSuperseded ends a load that nobody asked for, because an operator's reload has come.
var errSuperseded = errors.New("a reload was requested meanwhile")

// A reloader replaces the configuration: on request, at SIGHUP, when a peer does, and
// when ldirectord.cf changes.
type reloader struct {
	d        *daemon
	source   configSource
	requests chan chan<- error

	// rereadRetry fires when a failed reload that a peer triggered is to be tried again. It is
	// nil unless the error in the status comes only from such a reload. Only the goroutine of
	// run uses it.
	rereadRetry <-chan time.Time

	// mu is held to replace current, which the dnsFollower does too.
	mu                sync.Mutex
	current           atomic.Pointer[activeConfig]
	accepted, refused atomic.Uint64
}

// An activeConfig is the configuration in use. It is never modified.
type activeConfig struct {
	*settings.Settings
	status api.Configuration
}

func newReloader(d *daemon) *reloader {
	return &reloader{d: d, source: configSource{path: d.Config, loader: d.Loader}, requests: make(chan chan<- error)}
}

func (r *reloader) run(ctx context.Context) error {
	tick := time.NewTicker(fileWatchInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case done := <-r.requests:
			done <- r.reload(ctx)
		case <-r.d.Hangup:
			r.reload(ctx)
		case <-tick.C:
			if r.source.needsReload() {
				r.recordOutcome(r.reloadChangedFile(ctx))
			}
		case <-r.d.node.RereadRequests():
			r.reloadWithPeer(ctx)
		case <-r.rereadRetry:
			r.reloadWithPeer(ctx)
		}
	}
}

// requestReload asks the goroutine of run to reload, and waits for the result.
func (r *reloader) requestReload(ctx context.Context) error {
	done := make(chan error, 1)
	select {
	case r.requests <- done:
		return <-done
	case <-ctx.Done():
		return ctx.Err()
	}
}

// reload loads and applies the file. An error also goes to the log and the status.
func (r *reloader) reload(ctx context.Context) error {
	conf, err := r.source.load(ctx)
	if err == nil {
		err = r.agreeAndApply(ctx, conf)
	}
	return r.recordOutcome(err)
}

// loadInterruptibly loads from a source, unless an operator's reload comes first. A silent
// name server would hold the operator's reload up, so that reload is done at once, and the
// error is errSuperseded.
func (r *reloader) loadInterruptibly(ctx context.Context, s *configSource) (conf *loader.Result, err error) {
	loading, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		conf, err = s.load(loading)
	}()
	var done chan<- error
	select {
	case <-ended:
		return conf, err
	case done = <-r.requests:
	case <-r.d.Hangup:
	}
	cancel()
	<-ended
	if result := r.reload(ctx); done != nil {
		done <- result
	}
	return nil, errSuperseded
}

// reloadChangedFile reloads because ldirectord.cf has changed. It refuses a file that has lost
// more than half of the services: a half-copied file is valid too, and a deleted service loses
// its connections. The operator must then reload explicitly.
func (r *reloader) reloadChangedFile(ctx context.Context) error {
	conf, err := r.loadInterruptibly(ctx, &r.source)
	if err != nil {
		return err
	}
	if had, has := len(r.current.Load().Services), len(conf.Services); 2*has < had {
		return fmt.Errorf("%s: only %d of %d services are left; if the file is complete, run 'checkd reload'", cmp.Or(conf.Ldirectord, r.source.path), has, had)
	}
	return r.agreeAndApply(ctx, conf)
}

// reloadWithPeer reads the configuration file because a peer has a different configuration. It
// reloads only if the file here is the one that a peer proposes or uses, since any other file
// may be half edited. The call repeats while a peer differs, so an error is recorded only
// once. The error leaves the status when its cause ends, unless it has replaced the error of
// an ordinary reload.
func (r *reloader) reloadWithPeer(ctx context.Context) {
	trial := r.source
	conf, err := r.loadInterruptibly(ctx, &trial)
	if errors.Is(err, errSuperseded) {
		return
	}
	shown := r.current.Load().status.Errors
	ownsErrors := shown == nil || r.rereadRetry != nil
	if err == nil {
		if !r.d.node.IsProposedByPeer(&conf.Config) {
			if r.rereadRetry != nil {
				r.setStatusErrors(nil)
			}
			r.rereadRetry = nil
			return
		}
		r.source = trial
		err = r.agreeAndApply(ctx, conf)
	}
	if err == nil || err.Error() != strings.Join(shown, "\n") {
		r.recordOutcome(err)
	}
	if err != nil && ownsErrors {
		r.rereadRetry = time.After(rereadRetryInterval)
	}
}

// agreeAndApply waits until the peers are ready for conf, and then applies it.
func (r *reloader) agreeAndApply(ctx context.Context, conf *loader.Result) error {
	if old := r.current.Load(); conf.Socket != old.Socket || conf.Metrics != old.Metrics {
		return fmt.Errorf("%s: [control] cannot change at a reload; restart checkd, which disturbs no traffic", r.source.path)
	}
	if err := r.d.node.Reload(ctx, conf.Cluster); err != nil {
		return err
	}
	r.d.dns.prefetch(ctx, conf.Settings)
	r.d.node.AgreeOnReload(ctx, &conf.Config)
	if err := ctx.Err(); err != nil {
		return err
	}
	return r.apply(conf)
}

func (r *reloader) apply(conf *loader.Result) error {
	d := r.d
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := d.dns.configure(conf); err != nil {
		return err
	}
	d.results.retainOnly(conf.Probes)
	d.shortages.configure(&conf.Config)
	d.scheduler.LimitPrograms(conf.MaxPrograms)
	d.alerts.Configure(conf.Settings)
	r.current.Store(&activeConfig{conf.Settings, api.Configuration{
		File: r.source.path, Digest: d.node.Status().Config, Loaded: time.Now(), Remarks: conf.Remarks,
	}})
	d.events.info(eventlog.KindSettings, "loaded %s: %d services, %d checks", r.source.path, len(conf.Services), len(conf.Probes))
	for _, remark := range slices.Concat(conf.Remarks, sysctlAdvice(&conf.Config, isSysctlOff), d.shortages.neighbourWarnings()) {
		d.events.log.Warn(remark)
	}
	return nil
}

// recordOutcome counts a reload as accepted or refused, and reports its error, which it
// returns.
func (r *reloader) recordOutcome(err error) error {
	if errors.Is(err, errSuperseded) {
		return err
	}
	if r.rereadRetry = nil; err == nil {
		r.accepted.Add(1)
		return nil
	}
	lines := strings.Split(err.Error(), "\n")
	r.setStatusErrors(lines)
	r.refused.Add(1)
	r.d.events.warn(eventlog.KindSettings, "reload refused, the old configuration stays: %s", strings.Join(lines, "; "))
	return err
}

func (r *reloader) setStatusErrors(lines []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	next := *r.current.Load()
	next.status.Errors = lines
	r.current.Store(&next)
}
