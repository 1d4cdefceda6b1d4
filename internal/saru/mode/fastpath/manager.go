package fastpath

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"

	"saru/internal/base/task"
	kernelpath "saru/internal/kernel/fastpath"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/host/repair"
	"saru/internal/saru/host/services"
	"saru/internal/saru/settings"
	"saru/partition/bpf"
)

// A Manager runs the fast path of a share. Whatever goes wrong with it, IPVS forwards the
// packets, so its faults only warn. All methods but Run may be called on nil.
type Manager struct {
	log           *slog.Logger
	live          *settings.Live
	serviceReader *services.Reader
	// path is nil if openError is not.
	path      *kernelpath.Path
	openError error
	// findFilterHook is nil in mode routed, which has no filter.
	findFilterHook func() kernelpath.Hook
	// isXDPAllowed is nil on a LAN, where the filter attaches XDP.
	isXDPAllowed func() bool
	// hookByInterface is nil while no packet takes the fast path.
	hookByInterface atomic.Pointer[map[string]string]

	// The next fields belong to Run.
	attachment attachment
	reported   fault.Fault
}

// NewManager returns nil if the share has no fast path.
func NewManager(log *slog.Logger, live *settings.Live, reader *services.Reader) *Manager {
	if !live.Start.HasFastPath() {
		return nil
	}
	return &Manager{log: log, live: live, serviceReader: reader}
}

// Open attaches the programs to the interfaces that are known by now, since XDP may take a link down,
// and the director has no clients yet.
func (f *Manager) Open() {
	if f == nil {
		return
	}
	s := f.live.Start
	f.path, f.openError = kernelpath.Open(kernelpath.Config{ShareID: s.ID, HasFilter: s.HasFilter(), WantsXDP: f.wantsXDP()})
	if f.isOpen() {
		f.serviceReader.AddShare(s)
		f.attachIfDue()
	}
}

// SetFilterHook takes the function that says where the share's filter calls the fast path, if anywhere.
func (f *Manager) SetFilterHook(find func() kernelpath.Hook) {
	if f != nil {
		f.findFilterHook = find
	}
}

// AllowXDPWhile lets the Manager attach XDP while hasNoClients returns true. Call it before Open.
func (f *Manager) AllowXDPWhile(hasNoClients func() bool) {
	if f != nil {
		f.isXDPAllowed = hasNoClients
	}
}

func (f *Manager) isOpen() bool { return f != nil && f.path != nil }

func (f *Manager) wantsXDP() bool { return f.live.Start.FastPath == settings.FastPathXDP }

// AddToFilter makes the BPF filter call the fast path. A filter has XDP on all interfaces or on none.
func (f *Manager) AddToFilter(o *bpf.Options) {
	if !f.isOpen() {
		return
	}
	o.FastPath = f.path
	o.ForwardsInXDP = f.wantsXDP() && !slices.ContainsFunc(f.live.Start.LANInterfaces(), func(name string) bool {
		device, err := netlink.LinkByName(name)
		return err != nil || !kernelpath.IsCard(device)
	})
	o.XDP = o.XDP || o.ForwardsInXDP
}

// Run follows the interfaces and the services until ctx ends.
func (f *Manager) Run(ctx context.Context, linkChanges <-chan struct{}, setFault func(fault.Fault)) error {
	if !f.isOpen() {
		f.report(setFault, DescribeError(f.openError))
		<-ctx.Done()
		return nil
	}
	reader := f.serviceReader
	serviceChanges := reader.Changed()
	for {
		f.attachIfDue()
		f.report(setFault, f.update())
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(task.UntilNextPeriod(services.ReadInterval)):
		case <-linkChanges:
			f.attachment.isOutdated = true
		case <-serviceChanges:
			serviceChanges = reader.Changed()
			f.attachment.isOutdated = true
			// A real server may be gone. After an error its flows end with their lifetime.
			if err := f.path.Forget(); err != nil {
				f.log.Warn("the fast path did not notice a change in IPVS", "err", err)
			}
		}
	}
}

// update gives the path its targets, and returns what keeps it from working as configured.
func (f *Manager) update() Obstacle {
	obstacle := FindConntrackObstacle()
	if f.findFilterHook != nil && f.findFilterHook() == kernelpath.NoHook {
		obstacle = Obstacle{Cause: "nftables filters the share", Remedy: "see the line 'backend' of 'saru status --verbose' for the reason"}
	}
	var targets []kernelpath.Target
	var hooks map[string]string
	if obstacle.Cause == "" {
		// After an error there are no services, so UDP stays with IPVS. Other tasks report it.
		all, _ := f.serviceReader.Services()
		targets = services.ListFastPathTargets(f.live.VIPs(), all)
		hooks = f.listHooks()
		obstacle = f.findAttachObstacle(hooks)
	}
	f.hookByInterface.Store(&hooks)
	if err := f.path.SetTargets(targets); err != nil {
		return Obstacle{Cause: err.Error()}
	}
	return obstacle
}

func (f *Manager) listHooks() map[string]string {
	hooks := map[string]string{}
	for _, p := range f.attachment.placements {
		if p.Hook != kernelpath.NoHook {
			hooks[p.Interface] = string(p.Hook)
		}
	}
	if f.findFilterHook == nil {
		return hooks
	}
	hook := f.findFilterHook()
	for _, p := range f.attachment.placements {
		if slices.Contains(f.live.Start.Interfaces(), p.Interface) {
			hooks[p.Interface] = string(hook)
		}
	}
	return hooks
}

// findAttachObstacle does not mind an interface without XDP as long as another has it, since it may
// be one by which no clients come.
func (f *Manager) findAttachObstacle(hookByInterface map[string]string) Obstacle {
	if f.attachment.err != nil {
		return Obstacle{Cause: repair.DescribeDifferences([]string{f.attachment.err.Error()})}
	}
	var names []string
	for name, hook := range hookByInterface {
		if hook == string(kernelpath.XDP) || !f.wantsXDP() {
			return Obstacle{}
		}
		names = append(names, name)
	}
	if len(names) == 0 {
		if !f.attachment.hasRoutes {
			// There is nothing to forward yet.
			return Obstacle{}
		}
		return Obstacle{Cause: "it needs an Ethernet interface that is up and in no VRF", Remedy: "remove share.fast_path"}
	}
	slices.Sort(names)
	cause := "XDP does not work on " + strings.Join(names, ", ")
	for _, p := range f.attachment.placements {
		if p.XDPError != nil {
			cause += fmt.Sprintf("; %s: %v", p.Interface, p.XDPError)
		}
	}
	return Obstacle{Cause: cause, Remedy: `set share.fast_path = "tc", which is in use instead`}
}

func (f *Manager) report(setFault func(fault.Fault), o Obstacle) {
	next := fault.Fault{Source: fault.SourceFastPath}
	if o.Cause != "" {
		next.Impact = "packets cost more than they should"
		next.Message = "the fast path does not work as configured: " + o.Cause
		next.Remedy = o.Remedy
	}
	if next != f.reported {
		f.reported = next
		setFault(next)
	}
}

// ReadStats returns zeros if the counters cannot be read.
func (f *Manager) ReadStats() kernelpath.Stats {
	if !f.isOpen() {
		return kernelpath.Stats{}
	}
	stats, _ := f.path.Stats()
	return stats
}

// Status returns nil if the share has no fast path.
func (f *Manager) Status() *api.FastPathStatus {
	if f == nil {
		return nil
	}
	stats := f.ReadStats()
	st := &api.FastPathStatus{HookByInterface: map[string]string{}, Packets: stats.Packets, Bytes: stats.Bytes, LearnedPackets: stats.Learned}
	if hooks := f.hookByInterface.Load(); hooks != nil && *hooks != nil {
		st.HookByInterface = *hooks
	}
	return st
}

// Close removes the programs even if other kernel state is kept, since clients do not need them.
func (f *Manager) Close() error {
	if !f.isOpen() {
		return nil
	}
	return f.path.Close()
}

// RemoveLeftovers must be called before any share attaches its own. Where it fails, the
// programs go on doing as IPVS does, so it does not warn.
func RemoveLeftovers(log *slog.Logger) {
	if removed, _ := kernelpath.RemoveLeftovers(); len(removed) > 0 {
		log.Info("removed kernel state left by an earlier run", "removed", removed)
	}
}
