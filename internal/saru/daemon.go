package saru

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"saru/internal/eventlog"
	"saru/internal/gossip"
	"saru/internal/metrics"
	"saru/internal/saru/engine"
	"saru/internal/saru/lanwatch"
	"saru/internal/saru/local"
	"saru/internal/saru/notify"
	"saru/internal/saru/prober"
	"saru/internal/saru/remote"
	"saru/internal/saru/services"
	"saru/internal/saru/settings"
	"saru/internal/saru/transport"
	"saru/internal/web"
	"saru/partition/forward"
	"saru/partition/lan"
)

// Options holds Run's parameters besides the configuration.
type Options struct {
	Log     *slog.Logger
	Level   *slog.LevelVar // of Log
	Debug   bool           // log more, whatever the configuration says
	Path    string         // of the configuration, to be read again
	Version string
	Keep    bool   // leave the kernel as it is at the end
	Ready   func() // is called once everything works
}

// A daemon holds the open parts of one share.
type daemon struct {
	Options
	settings *settings.Share
	file     settings.File // as last read; the reload's alone
	log      *slog.Logger

	ipvs     *services.Reader // of all shares
	control  *web.Server
	requests *web.DeferredHandler // where control hands them
	metrics  *metrics.Server
	paths    []*transport.Path
	engine   *engine.Engine
	gossip   *gossip.Node
	filter   backend // nil without a share
	lan      *lan.LAN
	forward  *forwarding // nil but in mode forward
	inside   *lan.LAN    // LVS-NAT only

	relabelers []forward.Relabeler  // in mode single, one for each interface
	trial      *lanwatch.FloodTrial // nil but in mode auto

	gate        *local.SyncdGate
	pinger      *lanwatch.Pinger
	division    *services.Follower // nil where no services are read
	shape       atomic.Pointer[settings.Share]
	lastPlan    atomic.Pointer[planID] // to syncd
	lead        chan struct{}
	again       chan error // why saru has to start again
	hangup      chan os.Signal
	reloadError atomic.Pointer[string]        // why the last reload was refused; nil: it was not
	accepted    atomic.Pointer[settings.File] // at the start, or by the last reload

	siblings []atomic.Pointer[daemon] // of the other shares; the first's only
	running  sync.RWMutex             // held while a sibling asks
	inner    context.Context          // ends when the engine does; nil: it does not run

	listening time.Time // since when this node hears the others
	events    eventlog.Log
	watcher   *lanwatch.Watcher
	clients   *prober.Monitor // nil without a share
	notifier  *notify.Notifier
	remote    remote.Server
	turns     remote.QueryLimiter
}

// current returns the settings, with the services that the share is divided by
// now.
func (d *daemon) current() *settings.Share { return d.shape.Load() }

// newDaemon returns the daemon of one share, which has nothing open yet.
func newDaemon(s *settings.Share, o Options) *daemon {
	d := &daemon{
		settings: s, file: s.File, Options: o, log: o.Log, requests: &web.DeferredHandler{},
		lead: make(chan struct{}, 1), again: make(chan error, 1), hangup: make(chan os.Signal, 1),
	}
	d.accepted.Store(s.Whole)
	signal.Notify(d.hangup, syscall.SIGHUP) // one that comes while all is opened waits
	d.Level.Set(d.level(s.Debug))
	return d
}

// lans are the director's places on its LANs.
func (d *daemon) lans() (all []*lan.LAN) {
	for _, l := range []*lan.LAN{d.inside, d.lan} {
		if l != nil {
			all = append(all, l)
		}
	}
	return all
}

var errNoShare = errors.New("this node has no share: no addresses are configured in [share]")

func (d *daemon) level(debug bool) slog.Level {
	if debug || d.Debug {
		return slog.LevelDebug
	}
	return slog.LevelInfo
}

// reread returns the share's settings for the machine as it is now, or why the share cannot
// start. Other shares may still lack their interfaces. It uses the accepted configuration:
// the file on disk may be broken or half edited.
func (d *daemon) reread() (*settings.Share, error) {
	s, err := d.accepted.Load().Settings()
	if err != nil {
		return nil, err
	}
	if s = s.Pick(d.settings.ID); s == nil {
		return nil, fmt.Errorf("share %d is not in the configuration any more", d.settings.ID)
	}
	return s, errors.Join(s.Missing...)
}

// A planID caches the identifier of a plan. Computing it is slow with thousands of
// services.
type planID struct {
	of *settings.Share
	id string
}
