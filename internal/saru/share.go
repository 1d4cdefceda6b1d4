package saru

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"saru/internal/base/task"
	"saru/internal/daemon/control"
	"saru/internal/daemon/eventlog"
	"saru/internal/saru/fitness/addrloss"
	"saru/internal/saru/fitness/prober"
	"saru/internal/saru/host"
	"saru/internal/saru/lease/addrlist"
	"saru/internal/saru/routedmode"
	"saru/internal/saru/settings"
	"saru/internal/saru/verdict"
	"saru/internal/seal"
)

// restartRetryInterval is the time between two attempts to restart a share.
const restartRetryInterval = time.Second

// A share is one configured share, for the whole life of the process. It holds what survives
// a restart of the share. The open sockets and kernel state belong to a runningShare.
//
//	        something is missing
//	start ------------------------> waitingShare
//	  |                                  | nothing is missing any more
//	  +--------> runningShare <----------+
//	               |      ^
//	               +------+ an interface was recreated
type share struct {
	process *process
	id      int
	log     *slog.Logger

	// acceptedConfig is the configuration that saru started with, or that of the last reload
	// that this share accepted.
	acceptedConfig atomic.Pointer[settings.Config]
	// startSettings holds the settings as of the share's last start or restart. A reload changes
	// only their addresses, routes and rules, once these are in force.
	startSettings atomic.Pointer[settings.Share]
	// heldAddresses covers all addresses that the share may have in the kernel, also in the middle
	// of a change. It is nil until the share has run.
	heldAddresses atomic.Pointer[addrlist.List]
	// reloadRequests holds the latest reload that the share has not handled yet.
	reloadRequests chan reloadRequest
	// reloadError is the reason why the last reload was refused, or nil.
	reloadError atomic.Pointer[string]
	lastPlanID  atomic.Pointer[cachedPlanID]
	// routed is set once a share in mode routed is open.
	routed atomic.Pointer[routedmode.Mode]
	// prober is set once a share in mode spread is open.
	prober atomic.Pointer[prober.Monitor]

	// nonlocalBind outlasts a restart of the share, during which a server may start.
	nonlocalBind host.NonlocalBind

	hostNetwork addrloss.HostNetwork
	// isRestarting is true if the last runningShare has ended only to start anew. Only
	// the goroutine of run uses it.
	isRestarting bool

	rosterMu sync.Mutex
	roster   verdict.Roster

	// controlServer serves the control socket. It is opened anew for each waitingShare and
	// runningShare, which sets controlHandler.
	controlServer  *control.Server
	controlHandler *control.LateBoundHandler

	// runningMu guards the next two fields. A caller from another share holds it for reading,
	// which keeps the runningShare from being closed during the call.
	runningMu sync.RWMutex
	// running is nil while the share waits or restarts.
	running *runningShare
	// runningCtx is cancelled when the engine of the running share stops.
	runningCtx context.Context
}

// newShare returns the share for s, which is one of cfg.Shares. It opens nothing.
func newShare(p *process, cfg *settings.Config, s *settings.Share) *share {
	sh := &share{process: p, id: s.ID, log: p.Log, reloadRequests: make(chan reloadRequest, 1)}
	if len(cfg.Shares) > 1 {
		sh.log = p.Log.With("share", s.ID)
	}
	sh.nonlocalBind.Dir = p.host.SysctlClaimsDir
	sh.acceptedConfig.Store(cfg)
	sh.startSettings.Store(s)
	sh.expectListedNodes(s)
	return sh
}

// settings returns the settings as of the share's last start or restart, with the addresses that
// are in force.
func (sh *share) settings() *settings.Share { return sh.startSettings.Load() }

// run runs the share until ctx ends, and restarts it whenever one of its interfaces is
// recreated or the machine is restored from a snapshot. If rs is nil, the share first waits for a
// missing interface, address or IPVS. ready is called whenever the share has begun to wait or to run.
func (sh *share) run(ctx context.Context, rs *runningShare, ready func()) (err error) {
	if rs == nil {
		if rs, err = sh.waitForPrerequisitesAndOpen(ctx, ready); err != nil {
			return err
		}
	}
	for rs != nil {
		err := rs.run(ctx, ready)
		if !sh.isRestarting {
			return err
		}
		sh.log.Warn("restarting the share", "why", err)
		rs = sh.restart(ctx, rs)
		if rs != nil && errors.Is(err, seal.ErrRestored) {
			rs.events.Add(eventlog.Event{Kind: eventlog.KindRestore, Subject: rs.live.Start.NodeName, Text: seal.ErrRestored.Error(), IsTrouble: true})
		}
	}
	return nil
}

// restart opens a new runningShare in place of ended, as soon as the machine has the
// configured interfaces and addresses again. It may have to retry, since the new interface can
// vanish again. It returns nil when ctx ends.
func (sh *share) restart(ctx context.Context, ended *runningShare) *runningShare {
	for logged := false; ctx.Err() == nil; logged = true {
		next, err := sh.tryRestart(ctx, ended)
		if err == nil {
			return next
		}
		if !logged {
			sh.log.Warn("cannot restart the share yet", "why", err)
		}
		sleepAndFeedWatchdog(ctx, sh.log, restartRetryInterval)
	}
	return nil
}

// tryRestart makes one attempt to restart the share. The effects of 'saru weight' and
// 'saru drain' are carried over from ended.
func (sh *share) tryRestart(ctx context.Context, ended *runningShare) (*runningShare, error) {
	s, err := sh.revalidateSettings()
	if err != nil {
		return nil, err
	}
	weight, drained := ended.engine.OperatorOverrides()
	s.Weight = weight
	return sh.reopen(ctx, s, drained)
}

// revalidateSettings returns the share's settings for the machine as it is now, or the reason why
// the share cannot start. Other shares may still lack their interfaces. It validates the
// accepted configuration, since the file on disk may be broken or half edited.
func (sh *share) revalidateSettings() (*settings.Share, error) {
	accepted := sh.acceptedConfig.Load()
	cfg, err := accepted.File.Validate()
	if err != nil {
		return nil, err
	}
	if accepted.AwaitsOwnAddress() && !cfg.AwaitsOwnAddress() {
		cfg.Path = accepted.Path
		cfg.Text = accepted.Text
		sh.acceptedConfig.Store(cfg)
		sh.process.trackers.Configure(cfg)
	}
	s, err := cfg.ShareAtSamePosition(sh.settings())
	if err != nil {
		return nil, err
	}
	// The key file may have been edited since the last reload.
	s.UseKeys(sh.process.keys)
	return s, errors.Join(s.MissingPrerequisites...)
}

// reopen opens the control socket and the share with new settings, after a wait or for a
// restart.
func (sh *share) reopen(ctx context.Context, s *settings.Share, drained bool) (*runningShare, error) {
	defer task.FeedWatchdogWhileStarting(ctx, sh.log)()
	// A reload may have brought another seed since s was validated.
	sh.process.fixSeed()
	s.UseKeys(sh.process.keys)
	sh.startSettings.Store(s)
	sh.expectListedNodes(s)
	sh.allowNonlocalBind(s)
	sh.process.setLogLevel(sh.acceptedConfig.Load().Debug)
	if err := sh.openControlSocket(); err != nil {
		return nil, err
	}
	rs, err := sh.open(ctx)
	if err == nil && drained {
		rs.engine.StartDrained()
	}
	return rs, err
}

// open opens the share's parts. The control socket must be open. After an error everything
// is closed again, the control socket too.
func (sh *share) open(ctx context.Context) (*runningShare, error) {
	rs := newRunningShare(sh)
	if err := rs.open(ctx); err != nil {
		return nil, errors.Join(err, rs.close())
	}
	return rs, nil
}

// allowNonlocalBind applies share.nonlocal_bind to the addresses of s.
func (sh *share) allowNonlocalBind(s *settings.Share) {
	// saru serves without the sysctls. The reconciler tries again, and reports a failure.
	_ = sh.nonlocalBind.Claim(s)
}

func (sh *share) openControlSocket() (err error) {
	sh.controlHandler = &control.LateBoundHandler{}
	sh.controlServer, err = control.Listen("saru", sh.settings().ControlSocket, sh.controlHandler)
	return err
}

// closeControlSocket closes the control socket, if it is open.
func (sh *share) closeControlSocket() error {
	server := sh.controlServer
	if server == nil {
		return nil
	}
	sh.controlServer = nil
	return server.Close()
}

// setRunningShare publishes rs, so that other shares' goroutines can query it directly until
// ctx ends.
func (sh *share) setRunningShare(ctx context.Context, rs *runningShare) {
	sh.runningMu.Lock()
	defer sh.runningMu.Unlock()
	sh.running, sh.runningCtx = rs, ctx
}

// clearRunningShare undoes setRunningShare. It waits until the queries from other shares have
// returned.
func (sh *share) clearRunningShare() {
	sh.runningMu.Lock()
	defer sh.runningMu.Unlock()
	sh.running, sh.runningCtx = nil, nil
}

// loadRunningShare returns nil while the share waits or restarts. The result may be closed at any
// time, so the caller must not use its engine or its kernel state.
func (sh *share) loadRunningShare() *runningShare {
	sh.runningMu.RLock()
	defer sh.runningMu.RUnlock()
	return sh.running
}

// recordHeldAddresses sets sh.heldAddresses.
func (sh *share) recordHeldAddresses(vips []netip.Prefix) {
	held := &addrlist.List{VIPs: vips, Since: time.Now()}
	if old := sh.heldAddresses.Load(); old == nil || !slices.Equal(old.VIPs, vips) {
		sh.heldAddresses.Store(held)
	}
}
