package saru

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"os/signal"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	systemd "github.com/coreos/go-systemd/v22/daemon"
	"golang.org/x/sync/errgroup"

	"saru/internal/base/task"
	"saru/internal/config"
	"saru/internal/daemon/filewatch"
	"saru/internal/interdaemon/inherit"
	"saru/internal/saru/api"
	"saru/internal/saru/fitness/handshake"
	"saru/internal/saru/host"
	"saru/internal/saru/host/forwarding"
	"saru/internal/saru/host/ownports"
	"saru/internal/saru/host/services"
	"saru/internal/saru/lanmode"
	"saru/internal/saru/lease/addrlist"
	"saru/internal/saru/mode/fastpath"
	"saru/internal/saru/preflight"
	"saru/internal/saru/programs/track"
	"saru/internal/saru/routedmode"
	"saru/internal/saru/routedmode/advertise"
	"saru/internal/saru/settings"
	"saru/internal/seal"
)

// Options holds Run's parameters besides the configuration.
type Options struct {
	Log *slog.Logger
	// LogLevel is the level of Log. Run sets it from Debug and control.debug.
	LogLevel *slog.LevelVar
	// Debug makes saru log more, whatever control.debug is.
	Debug bool
	// ConfigPath is the configuration file that a reload reads.
	ConfigPath string
	Version    string
	// KeepKernelState leaves saru's tables, addresses and sysctls in the kernel at exit.
	KeepKernelState bool
	// OnReady, unless nil, is called once, when every share is either running or waiting for a
	// missing interface, address or IPVS.
	OnReady func()
}

// A process owns the shares, and everything that exists once for all of them.
type process struct {
	Options
	// shares is ordered by id. The list is fixed: adding a share takes a restart of saru.
	shares []*share
	// keys is the keyring of all shares. A reload replaces its keys.
	keys *seal.Keyring
	// isSeedFixed is true once a share has opened. seedMu guards it, and each change of keys.
	seedMu      sync.Mutex
	isSeedFixed bool
	// hasUnappliedKeys is true if the last accepted reload has left the key file's keys unused.
	hasUnappliedKeys atomic.Bool
	// reloadCalls takes the requests of POST /reload.
	reloadCalls chan reloadCall
	// verdictChanges gets a value when the headline of a share's verdict changes, or a share stops.
	verdictChanges chan struct{}
	// files says whether saru could start again.
	files *filewatch.Watcher
	host  *host.Machine
	// trackers runs each tracker once for all shares.
	trackers *track.Set
	// routeInterfaces holds the interfaces that the routed shares have in common.
	routeInterfaces advertise.Interfaces

	handshakeSampler handshake.Sampler
	openConns        connCount
}

// Run serves all shares until ctx ends. Then it hands their buckets to the other directors and
// undoes its changes to the kernel, unless o.KeepKernelState is set. It refuses bad input
// before it touches the kernel.
//
// A share waits while the machine lacks something that it needs, and restarts when its
// interface is recreated. The other shares serve meanwhile.
func Run(ctx context.Context, cfg *settings.Config, o Options) error {
	defer context.AfterFunc(ctx, func() { notifySystemd(o.Log, systemd.SdNotifyStopping) })()
	defer task.HandleAbort(o.Log, nil)()
	// A SIGHUP during the start stays in the channel until the shares are open.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)
	if cfg.File.IsBlank() {
		return config.Invalidf("%s: %s", o.ConfigPath, settings.SetupAdvice)
	}
	for _, s := range cfg.Shares {
		if err := preflight.CheckKernel(s); err != nil {
			return err
		}
		if err := recordMissingPrerequisites(s); err != nil {
			return err
		}
	}
	return newProcess(cfg, o).run(ctx, cfg, hangups)
}

// newProcess returns a process with a share for each one in cfg. It opens nothing.
func newProcess(cfg *settings.Config, o Options) *process {
	p := &process{Options: o, keys: cfg.Shares[0].Keys, reloadCalls: make(chan reloadCall), trackers: track.NewSet(o.Log, cfg)}
	p.host = &host.Machine{ServiceReader: services.NewReader(), SysctlClaimsDir: inherit.SysctlClaimsDir(cfg.ControlSocket), IsVIP: p.isVirtualAddress}
	p.host.Forwarding = forwarding.NewKeeper(p.host.SysctlClaimsDir)
	p.verdictChanges = make(chan struct{}, 1)
	p.files = filewatch.New(o.Log, o.ConfigPath, p.validateFiles)
	for _, s := range cfg.Shares {
		p.shares = append(p.shares, newShare(p, cfg, s))
	}
	return p
}

// run opens the shares and runs them until ctx ends. If one share fails, the others are
// given away too.
func (p *process) run(ctx context.Context, cfg *settings.Config, hangups <-chan os.Signal) error {
	p.setLogLevel(cfg.Debug)
	g, ctx := errgroup.WithContext(ctx)
	var opened map[*share]*runningShare
	unlock, err := p.takeLocks(cfg)
	if err == nil {
		defer unlock()
		defer p.releaseSysctls()
		opened, err = p.openShares(ctx, cfg)
	}
	if err != nil {
		for _, sh := range p.shares {
			if rs := opened[sh]; rs != nil {
				err = errors.Join(err, rs.close())
			}
			err = errors.Join(err, sh.closeControlSocket())
		}
		return err
	}
	var starting sync.WaitGroup
	starting.Add(len(p.shares))
	for _, sh := range p.shares {
		g.Go(func() error {
			ready := sync.OnceFunc(starting.Done)
			defer ready() // Nobody must wait for a share that has failed.
			return sh.run(ctx, opened[sh], ready)
		})
	}
	g.Go(func() error { return p.host.ServiceReader.Watch(ctx) })
	g.Go(func() error { return p.trackers.Run(ctx) })
	g.Go(func() error { return p.files.Run(ctx, nil) })
	g.Go(func() error { return p.reloadOnRequest(ctx, hangups) })
	g.Go(func() error {
		starting.Wait()
		if ctx.Err() == nil && p.OnReady != nil {
			p.OnReady()
		}
		reportHealthToSystemd(ctx, p.Log, cfg.ControlSocket, p.verdictChanges)
		return nil
	})
	return g.Wait()
}

// takeLocks fails beside another saru. The control sockets guard the state files, and the host's
// lock guards the kernel state.
func (p *process) takeLocks(cfg *settings.Config) (unlockHost func(), _ error) {
	for _, sh := range p.shares {
		if err := sh.openControlSocket(); err != nil {
			return nil, err
		}
	}
	hasKernelState := func(s *settings.Share) bool {
		hasOwnerRoutes := s.OwnerNetwork != nil && len(s.OwnerNetwork.Entries()) > 0
		return s.HasAddresses() || hasOwnerRoutes
	}
	return host.Lock(slices.ContainsFunc(cfg.Shares, hasKernelState))
}

// openShares opens the shares whose interfaces and addresses exist, with filters that admit
// nothing yet. After an error it returns the shares that are already open.
func (p *process) openShares(ctx context.Context, cfg *settings.Config) (opened map[*share]*runningShare, err error) {
	if err := p.host.OpenStateFiles(p.Log, cfg.ControlSocket); err != nil {
		return nil, err
	}
	fastpath.RemoveLeftovers(p.Log)
	opened = map[*share]*runningShare{}
	for _, sh := range p.shares {
		sh.allowNonlocalBind(sh.settings())
		if len(sh.settings().MissingPrerequisites) > 0 {
			continue
		}
		p.fixSeed()
		if opened[sh], err = sh.open(ctx); err != nil {
			return opened, err
		}
	}
	p.removeLeftoverKernelState(cfg.Shares)
	if err := p.host.LANChanges.SaveError(); err != nil {
		p.Log.Warn("cannot write the state file; saru's changes to this machine would remain after a crash", "err", err)
	}
	return opened, nil
}

// releaseSysctls restores the sysctls that outlast the shares.
func (p *process) releaseSysctls() {
	if p.KeepKernelState {
		return
	}
	for _, sh := range p.shares {
		if err := sh.nonlocalBind.Release(); err != nil {
			p.Log.Warn("cannot restore a sysctl", "err", err)
		}
	}
	// A start that has failed has not got to the leftovers of a crash.
	if err := p.host.Forwarding.RemoveLeftovers(); err != nil {
		p.Log.Warn("cannot restore IP forwarding", "err", err)
	}
}

// addStatus fills in the fields of st that describe the whole process rather than one share.
// It is called for every GET /status and every scrape of the metrics, even while the share
// waits to start.
func (p *process) addStatus(st *api.Status) {
	st.Version, st.IPVSConnections = p.Version, services.ReadConnectionCount()
	st.FindsInterfaces = true
	st.Trackers = p.trackers.Status()
	if keys := p.keys.Fingerprints(); keys.File != "" {
		st.Keys = keys
	}
}

// setLogLevel applies the value of control.debug.
func (p *process) setLogLevel(debug bool) {
	if debug || p.Debug {
		p.LogLevel.Set(slog.LevelDebug)
	} else {
		p.LogLevel.Set(slog.LevelInfo)
	}
}

// removeLeftoverKernelState removes the tables, programs and addresses of an earlier saru
// process that no share needs now. Call it only after every share has installed its own
// filter, which admits nothing yet. Otherwise removing an old table would let packets in
// unfiltered.
func (p *process) removeLeftoverKernelState(all []*settings.Share) {
	host.RemoveUnrecordedFloatingIPs(p.Log, all)
	onLAN, lanErr := lanmode.RemoveLeftovers(p.host.LANChanges, all)
	routed, routedErr := routedmode.RemoveLeftovers(&p.routeInterfaces, all)
	closedPorts, portsErr := ownports.RemoveLeftovers(all)
	if removed := slices.Concat(onLAN, routed, closedPorts); len(removed) > 0 {
		p.Log.Info("removed kernel state left by an earlier run", "removed", removed)
	}
	// A node that serves nothing may lack nftables, or the privileges to list its tables.
	if err := errors.Join(lanErr, routedErr, portsErr, p.host.Forwarding.RemoveLeftovers()); err != nil && slices.ContainsFunc(all, (*settings.Share).HasAddresses) {
		p.Log.Warn("cannot remove kernel state left by an earlier run", "err", err)
	}
}

// isVirtualAddress reports whether a is a virtual address of any share of this process.
func (p *process) isVirtualAddress(a netip.Addr) bool {
	return slices.ContainsFunc(p.shares, func(sh *share) bool {
		held := sh.heldAddresses.Load()
		return held != nil && slices.ContainsFunc(held.VIPs, func(v netip.Prefix) bool { return v.Contains(a) })
	})
}

// listHeldAddresses returns the addresses of each share that has run, by its id.
func (p *process) listHeldAddresses() map[int]addrlist.List {
	all := map[int]addrlist.List{}
	for _, sh := range p.shares {
		if held := sh.heldAddresses.Load(); held != nil {
			all[sh.id] = *held
		}
	}
	return all
}
