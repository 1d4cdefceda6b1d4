package saru

import (
	"context"
	"strings"

	"saru/internal/desired"
	"saru/internal/eventlog"
	"saru/internal/saru/engine"
	"saru/internal/saru/fault"
	"saru/internal/saru/transport"
	"saru/partition"
)

// A requiredKernelObject is something that the share needs in the kernel.
type requiredKernelObject struct {
	desired.Object
	// effectWhileBroken is what happens to the share while the object cannot be restored.
	effectWhileBroken fault.Effect
	// isHiddenFromStatus keeps the fault out of the status, because saru works without the object.
	isHiddenFromStatus bool
	// faultsOnlyIfRepairRefused reports a fault only if the kernel refused the repair. A table that
	// differs again right after it was replaced has only met a second reload of the firewall.
	faultsOnlyIfRepairRefused bool
}

// requiredKernelObjects lists all that the share needs in the kernel. Sockets that are bound to an
// interface end only with it, so its link stands for them. Queues of nfnetlink_queue
// belong to their sockets, and no other program can unbind them.
func (rs *runningShare) requiredKernelObjects(ctx context.Context) (all []requiredKernelObject) {
	s := rs.startSettings
	add := func(o desired.Object, effect fault.Effect) {
		all = append(all, requiredKernelObject{Object: o, effectWhileBroken: effect})
	}
	addRules := func(o desired.Object) {
		all = append(all, requiredKernelObject{Object: o, effectWhileBroken: fault.EffectCloseShare, faultsOnlyIfRepairRefused: true})
	}
	for _, l := range rs.openedLANs() {
		add(&watchedInterface{l.Device(), l, rs.share.revalidateSettings, rs.restartRequests}, fault.EffectCloseShare)
		add(l, fault.EffectDegrade)
	}
	if rs.clientLAN != nil {
		addRules(rs.engine.RepairableFilter(ctx, s.TableName()))
		add(&strayVIPCheck{rs.clientLAN, s.VIPs}, fault.EffectWarn)
		add(sysctlsRequiredBy(s), fault.EffectDegrade)
	}
	if rs.realServerLAN != nil {
		add(&strayVIPCheck{rs.realServerLAN, partition.Hosts(s.RealServerSide.GatewayAddr)}, fault.EffectWarn)
	}
	if renewer, ok := rs.filter.(leaseRenewer); ok {
		add(leaseRenewalRoute{renewer}, fault.EffectCloseShare)
	}
	for _, rules := range rs.modeHooks.kernelRules {
		addRules(rules)
	}
	for _, p := range rs.heartbeatPaths {
		if p.IsMulticast {
			all = append(all, requiredKernelObject{Object: transport.NewMulticastMembership(p, s.BindAddr.Addr()), effectWhileBroken: fault.EffectWarn, isHiddenFromStatus: true})
		}
	}
	return all
}

// newReconciler returns the task that compares the required objects with the kernel, and
// repairs them.
func (rs *runningShare) newReconciler(ctx context.Context) *desired.Reconciler {
	var objects []desired.Object
	byName := map[string]requiredKernelObject{}
	for _, o := range rs.requiredKernelObjects(ctx) {
		objects, byName[o.String()] = append(objects, o.Object), o
	}
	return desired.NewReconciler(func(o desired.Object, outcome desired.Outcome) {
		rs.reportRepair(ctx, byName[o.String()], outcome)
	}, objects...)
}

// reportRepair logs the repairs of an object, and reports what stays broken as a fault.
func (rs *runningShare) reportRepair(ctx context.Context, o requiredKernelObject, outcome desired.Outcome) {
	// The engine logs the repairs of its own table.
	if _, isTable := o.Object.(*engine.RepairableFilter); !isTable {
		for _, what := range outcome.RepairedDifferences {
			rs.log.Warn("restored kernel state that another program changed", "state", what)
			rs.events.Note(eventlog.KindKernelState, "restored kernel state that another program changed: %s", what)
		}
	}
	message := strings.ReplaceAll(strings.Join(outcome.RemainingDifferences, "; "), "\n", "; ")
	if o.faultsOnlyIfRepairRefused && outcome.Err == nil {
		message = ""
	}
	rs.engine.SetFault(ctx, fault.Fault{Source: fault.SourceKernelState, Subject: o.String(), Effect: o.effectWhileBroken, IsHiddenFromStatus: o.isHiddenFromStatus, Message: message})
}

// awaitRestartRequest returns transport.ErrInterfaceRecreated when the share must restart, or nil when
// ctx ends.
func (rs *runningShare) awaitRestartRequest(ctx context.Context) error {
	select {
	case err := <-rs.restartRequests:
		return err
	case <-ctx.Done():
		return nil
	}
}
