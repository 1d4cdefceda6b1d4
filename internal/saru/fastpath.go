package saru

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"

	"saru/internal/base/task"
	"saru/internal/kernel/fastpath"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/saru/host/services"
	"saru/internal/saru/preflight"
	"saru/internal/saru/settings"
	"saru/partition/bpf"
)

// A fastPath applies package fastpath to a share. Whatever goes wrong with it, IPVS forwards the
// packets, so its faults only warn. All methods but run may be called on nil.
type fastPath struct {
	share *runningShare
	// path is nil if openError is not.
	path      *fastpath.Path
	openError error
	// filter is nil in mode routed. filterOptions are those with which it was opened.
	filter        filterBackend
	filterOptions bpf.Options
	// hookByInterface is nil while no packet takes the fast path.
	hookByInterface atomic.Pointer[map[string]string]

	// The next fields belong to run.
	attachment fastPathAttachment
	reported   fault.Fault
}

// openFastPath returns nil if the share has no fast path. It attaches the programs to the interfaces that
// are known by now, since XDP may take a link down, and the director has no clients yet.
func openFastPath(rs *runningShare) *fastPath {
	s := rs.startSettings
	if !s.HasFastPath() {
		return nil
	}
	f := &fastPath{share: rs}
	f.path, f.openError = fastpath.Open(fastpath.Config{ShareID: s.ID, HasFilter: s.HasLAN(), WantsXDP: f.wantsXDP()})
	if f.isOpen() {
		rs.process.serviceReader.AddShare(s)
		f.attachIfDue()
	}
	return f
}

func (f *fastPath) isOpen() bool { return f != nil && f.path != nil }

func (f *fastPath) wantsXDP() bool { return f.share.startSettings.FastPath == settings.FastPathXDP }

// addToFilter makes the BPF filter call the fast path. A filter has XDP on all interfaces or on none.
func (f *fastPath) addToFilter(o *bpf.Options) {
	if !f.isOpen() {
		return
	}
	o.FastPath = f.path
	o.ForwardsInXDP = f.wantsXDP() && !slices.ContainsFunc(listLANInterfaces(f.share.startSettings), func(name string) bool {
		device, err := netlink.LinkByName(name)
		return err != nil || !fastpath.IsCard(device)
	})
	o.XDP = o.XDP || o.ForwardsInXDP
}

func (f *fastPath) setFilter(filter filterBackend, o bpf.Options) {
	if f != nil {
		f.filter = filter
		f.filterOptions = o
	}
}

// run follows the interfaces and the services until ctx ends.
func (f *fastPath) run(ctx context.Context, linkChanges <-chan struct{}) error {
	if !f.isOpen() {
		f.report(ctx, preflight.DescribeFastPathError(f.openError))
		<-ctx.Done()
		return nil
	}
	reader := f.share.process.serviceReader
	serviceChanges := reader.Changed()
	for {
		f.attachIfDue()
		f.report(ctx, f.update())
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
				f.share.log.Warn("the fast path did not notice a change in IPVS", "err", err)
			}
		}
	}
}

// update gives the path its targets, and returns what keeps it from working as configured.
func (f *fastPath) update() preflight.FastPathObstacle {
	obstacle := preflight.FindConntrackObstacle()
	if f.filter != nil && bpfFilterOf(f.filter) == nil {
		obstacle = preflight.FastPathObstacle{Cause: "nftables filters the share", Remedy: "see the line 'backend' of 'saru status' for the reason"}
	}
	var targets []fastpath.Target
	var hooks map[string]string
	if obstacle.Cause == "" {
		// After an error there are no services, so UDP stays with IPVS. Other tasks report it.
		all, _ := f.share.process.serviceReader.Services()
		targets = services.ListFastPathTargets(f.share.loadVIPs(), all)
		hooks = f.listHooks()
		obstacle = f.findAttachObstacle(hooks)
	}
	f.hookByInterface.Store(&hooks)
	if err := f.path.SetTargets(targets); err != nil {
		return preflight.FastPathObstacle{Cause: err.Error()}
	}
	return obstacle
}

func (f *fastPath) listHooks() map[string]string {
	hooks := map[string]string{}
	for _, p := range f.attachment.placements {
		if p.Hook != fastpath.NoHook {
			hooks[p.Interface] = string(p.Hook)
		}
	}
	if f.filter == nil {
		return hooks
	}
	hook := fastpath.TC
	hasXDP := f.filterOptions.XDP
	if auto, is := f.filter.(*autoBackend); is {
		hasXDP = auto.choice.Load().usesXDP
	}
	if hasXDP && f.filterOptions.ForwardsInXDP {
		hook = fastpath.XDP
	}
	for _, p := range f.attachment.placements {
		if slices.Contains(f.share.startSettings.Interfaces(), p.Interface) {
			hooks[p.Interface] = string(hook)
		}
	}
	return hooks
}

// findAttachObstacle does not mind an interface without XDP as long as another has it, since it may
// be one by which no clients come.
func (f *fastPath) findAttachObstacle(hookByInterface map[string]string) preflight.FastPathObstacle {
	if f.attachment.err != nil {
		return preflight.FastPathObstacle{Cause: describeDifferences([]string{f.attachment.err.Error()})}
	}
	var names []string
	for name, hook := range hookByInterface {
		if hook == string(fastpath.XDP) || !f.wantsXDP() {
			return preflight.FastPathObstacle{}
		}
		names = append(names, name)
	}
	if len(names) == 0 {
		if !f.attachment.hasRoutes {
			// There is nothing to forward yet.
			return preflight.FastPathObstacle{}
		}
		return preflight.FastPathObstacle{Cause: "it needs an Ethernet interface that is up and in no VRF", Remedy: "remove share.fast_path"}
	}
	slices.Sort(names)
	cause := "XDP does not work on " + strings.Join(names, ", ")
	for _, p := range f.attachment.placements {
		if p.XDPError != nil {
			cause += fmt.Sprintf("; %s: %v", p.Interface, p.XDPError)
		}
	}
	return preflight.FastPathObstacle{Cause: cause, Remedy: `set share.fast_path = "tc", which is in use instead`}
}

func (f *fastPath) report(ctx context.Context, o preflight.FastPathObstacle) {
	next := fault.Fault{Source: fault.SourceFastPath}
	if o.Cause != "" {
		next.Impact = "packets cost more than they should"
		next.Message = "the fast path does not work as configured: " + o.Cause
		next.Remedy = o.Remedy
	}
	if next != f.reported {
		f.reported = next
		f.share.engine.SetFault(ctx, next)
		task.Wake(f.share.reports.renewalRequests)
	}
}

// readStats returns zeros if the counters cannot be read.
func (f *fastPath) readStats() fastpath.Stats {
	if !f.isOpen() {
		return fastpath.Stats{}
	}
	stats, _ := f.path.Stats()
	return stats
}

func (f *fastPath) status() *api.FastPathStatus {
	if f == nil {
		return nil
	}
	stats := f.readStats()
	st := &api.FastPathStatus{HookByInterface: map[string]string{}, Packets: stats.Packets, Bytes: stats.Bytes, LearnedPackets: stats.Learned}
	if hooks := f.hookByInterface.Load(); hooks != nil && *hooks != nil {
		st.HookByInterface = *hooks
	}
	return st
}

// close removes the programs even if other kernel state is kept, since clients do not need them.
func (f *fastPath) close() error {
	if !f.isOpen() {
		return nil
	}
	return f.path.Close()
}
