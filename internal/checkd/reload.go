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

// watchEvery is how often the daemon looks at ldirectord.cf and maintenance_dir.
const watchEvery = time.Second

// rereadAgain is the pause before a failed read for a peer is repeated.
const rereadAgain = 10 * time.Second

// errSuperseded ends a load that nobody asked for, because an operator's reload has come.
var errSuperseded = errors.New("a reload was requested meanwhile")

// A reloader replaces the configuration: on request, at SIGHUP, when a peer does, and
// when ldirectord.cf changes.
type reloader struct {
	d        *daemon
	source   source
	requests chan chan<- error

	// reread is set while the error in the status is only that of a read for a peer. Only run uses it.
	reread <-chan time.Time

	mu             sync.Mutex // mu is held to replace current, which the follower does too.
	current        atomic.Pointer[loaded]
	taken, refused atomic.Uint64
}

// loaded is the configuration in use. It is never modified.
type loaded struct {
	*settings.Settings
	view api.Configuration
}

func newReloader(d *daemon) *reloader {
	return &reloader{d: d, source: source{path: d.Config, loader: d.Loader}, requests: make(chan chan<- error)}
}

func (r *reloader) run(ctx context.Context) error {
	tick := time.NewTicker(watchEvery)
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
			if r.source.stale() {
				r.record(r.followFile(ctx))
			}
		case <-r.d.node.RereadRequests():
			r.followPeer(ctx)
		case <-r.reread:
			r.followPeer(ctx)
		}
	}
}

// request reloads from another goroutine.
func (r *reloader) request(ctx context.Context) error {
	done := make(chan error, 1)
	select {
	case r.requests <- done:
		return <-done
	case <-ctx.Done():
		return ctx.Err()
	}
}

// reload puts its error into the log and the status too.
func (r *reloader) reload(ctx context.Context) error {
	conf, err := r.source.load(ctx)
	if err == nil {
		err = r.replace(ctx, conf)
	}
	return r.record(err)
}

// loadUnasked loads from a source, unless an operator's reload comes first. A silent name server
// would hold that one up, so it is done at once, and the error is errSuperseded.
func (r *reloader) loadUnasked(ctx context.Context, s *source) (conf *loader.Result, err error) {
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

// followFile reloads without a request. A copy that stalls leaves a valid file, and a
// deleted service loses its connections, so the loss of most services needs an operator.
func (r *reloader) followFile(ctx context.Context) error {
	conf, err := r.loadUnasked(ctx, &r.source)
	if err != nil {
		return err
	}
	if had, has := len(r.current.Load().Services), len(conf.Services); 2*has < had {
		return fmt.Errorf("%s: only %d of %d services are left; if the file is complete, run 'checkd reload'", cmp.Or(conf.Ldirectord, r.source.path), has, had)
	}
	return r.replace(ctx, conf)
}

// followPeer reloads only if the file here is the one that a peer proposes or uses. Another
// one may be half edited. The call repeats while a peer differs, so an error is recorded once.
// It ends with its cause, unless it has replaced the error of a reload.
func (r *reloader) followPeer(ctx context.Context) {
	trial := r.source
	conf, err := r.loadUnasked(ctx, &trial)
	if errors.Is(err, errSuperseded) {
		return
	}
	shown := r.current.Load().view.Errors
	ownsErrors := shown == nil || r.reread != nil
	if err == nil {
		if !r.d.node.IsProposedByPeer(&conf.Config) {
			if r.reread != nil {
				r.showErrors(nil)
			}
			r.reread = nil
			return
		}
		r.source = trial
		err = r.replace(ctx, conf)
	}
	if err == nil || err.Error() != strings.Join(shown, "\n") {
		r.record(err)
	}
	if err != nil && ownsErrors {
		r.reread = time.After(rereadAgain)
	}
}

func (r *reloader) replace(ctx context.Context, conf *loader.Result) error {
	if old := r.current.Load(); conf.Socket != old.Socket || conf.Metrics != old.Metrics {
		return fmt.Errorf("%s: [control] cannot change at a reload; restart checkd, which disturbs no traffic", r.source.path)
	}
	if err := r.d.node.Reload(ctx, conf.Cluster); err != nil {
		return err
	}
	r.d.follower.prefetch(ctx, conf.Settings)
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
	if err := d.follower.configure(conf); err != nil {
		return err
	}
	d.results.keep(conf.Probes)
	d.shortages.configure(&conf.Config)
	d.scheduler.LimitPrograms(conf.MaxPrograms)
	d.alerts.Configure(conf.Settings)
	r.current.Store(&loaded{conf.Settings, api.Configuration{
		File: r.source.path, Digest: d.node.Status().Config, Loaded: time.Now(), Remarks: conf.Remarks,
	}})
	d.events.info(eventlog.Settings, "loaded %s: %d services, %d checks", r.source.path, len(conf.Services), len(conf.Probes))
	for _, remark := range slices.Concat(conf.Remarks, advise(&conf.Config, sysctlIsOff), d.shortages.warn()) {
		d.events.log.Warn(remark)
	}
	return nil
}

func (r *reloader) record(err error) error {
	if errors.Is(err, errSuperseded) {
		return err
	}
	if r.reread = nil; err == nil {
		r.taken.Add(1)
		return nil
	}
	lines := strings.Split(err.Error(), "\n")
	r.showErrors(lines)
	r.refused.Add(1)
	r.d.events.warn(eventlog.Settings, "reload refused, the old configuration stays: %s", strings.Join(lines, "; "))
	return err
}

func (r *reloader) showErrors(lines []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := *r.current.Load()
	now.view.Errors = lines
	r.current.Store(&now)
}
