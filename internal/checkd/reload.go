package checkd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"saru/internal/checkd/loader"
	"saru/internal/checkd/settings"
	"saru/internal/checkd/view"
	"saru/internal/director/journal"
)

// watchEvery is how often the daemon looks at ldirectord.cf and maintenance_dir.
const watchEvery = time.Second

// A reloader replaces the configuration: on request, at SIGHUP, when a peer does, and
// when ldirectord.cf changes.
type reloader struct {
	d        *daemon
	source   source
	requests chan chan<- error

	mu             sync.Mutex // mu is held to replace current, which the follower does too.
	current        atomic.Pointer[loaded]
	taken, refused atomic.Uint64
}

// loaded is the configuration in use. It is never modified.
type loaded struct {
	*settings.Settings
	view view.Configuration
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
		case <-r.d.node.Reread():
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

// followFile reloads without a request. A copy that stalls leaves a valid file, and a
// deleted service loses its connections, so the loss of most services needs an operator.
func (r *reloader) followFile(ctx context.Context) error {
	conf, err := r.source.load(ctx)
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
func (r *reloader) followPeer(ctx context.Context) {
	trial := r.source
	conf, err := trial.load(ctx)
	if err == nil {
		if !r.d.node.Proposed(&conf.Config) {
			return
		}
		r.source = trial
		err = r.replace(ctx, conf)
	}
	if err == nil || err.Error() != strings.Join(r.current.Load().view.Errors, "\n") {
		r.record(err)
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
	r.d.node.Agree(ctx, &conf.Config)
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
	r.current.Store(&loaded{conf.Settings, view.Configuration{
		File: r.source.path, Digest: d.node.Status().Config, Loaded: time.Now(), Remarks: conf.Remarks,
	}})
	d.events.info(journal.Settings, "loaded %s: %d services, %d checks", r.source.path, len(conf.Services), len(conf.Probes))
	for _, remark := range slices.Concat(conf.Remarks, advise(&conf.Config, sysctlIsOff), d.shortages.warn()) {
		d.events.log.Warn(remark)
	}
	return nil
}

func (r *reloader) record(err error) error {
	if err == nil {
		r.taken.Add(1)
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	now := *r.current.Load()
	now.view.Errors = strings.Split(err.Error(), "\n")
	r.current.Store(&now)
	r.refused.Add(1)
	r.d.events.warn(journal.Settings, "reload refused, the old configuration stays: %s", strings.Join(now.view.Errors, "; "))
	return err
}
