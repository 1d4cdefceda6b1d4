package saru

import (
	"context"
	"slices"
	"strings"

	"saru/internal/base/printable"
	"saru/internal/daemon/eventlog"
	"saru/internal/desired"
	"saru/internal/saru/fault"
	"saru/internal/saru/lease/engine"
	"saru/internal/saru/lease/transport"
)

// A requiredKernelObject is a piece of kernel state that the share needs, such as an address,
// a table or a sysctl.
type requiredKernelObject struct {
	desired.Object
	// harmWhileBroken is how well the director can serve while the object cannot be restored.
	harmWhileBroken fault.Harm
	// isHiddenFromStatus keeps the fault out of the status, because saru works without the object.
	isHiddenFromStatus bool
	// faultsOnlyIfRepairRefused reports a fault only if the kernel refused the repair, not if
	// the object merely differs again afterwards. For an nftables table that only means that
	// the firewall was reloaded a second time.
	faultsOnlyIfRepairRefused bool
}

// requiredKernelObjects lists the kernel state that saru checks and repairs for the share.
// Sockets are not listed: one that is bound to an interface breaks only with that interface,
// which is listed. Neither are the queues of nfnetlink_queue, which no other program can
// unbind.
func (rs *runningShare) requiredKernelObjects(ctx context.Context) (all []requiredKernelObject) {
	s := rs.startSettings
	carriers := s.InterfacesWithoutMAC()
	if s.OnlyElects() && s.Interface != "" {
		carriers = append([]string{s.Interface}, carriers...)
	}
	for _, device := range carriers {
		all = append(all, requiredKernelObject{Object: watchedCarrier{device, rs.loadCurrentSettings}, harmWhileBroken: fault.HarmUnsafe})
	}
	all = append(all, rs.mode.kernelObjects(ctx)...)
	for _, p := range rs.heartbeatPaths {
		if p.IsMulticast {
			all = append(all, requiredKernelObject{Object: transport.NewMulticastMembership(p, s.BindAddr.Addr()), harmWhileBroken: fault.HarmUnproven, isHiddenFromStatus: true})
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
		for _, what := range printable.Abbreviate(outcome.RepairedDifferences) {
			rs.logRepair(what)
		}
	}
	message := describeDifferences(outcome.RemainingDifferences)
	if o.faultsOnlyIfRepairRefused && outcome.Err == nil {
		message = ""
	}
	rs.engine.SetFault(ctx, fault.Fault{Source: fault.SourceKernelState, Subject: o.String(), Harm: o.harmWhileBroken, IsHiddenFromStatus: o.isHiddenFromStatus, Message: message})
}

func (rs *runningShare) logRepair(what string) {
	rs.log.Warn("restored kernel state that another program changed", "state", what)
	rs.events.Note(eventlog.KindKernelState, "restored kernel state that another program changed: %s", what)
}

// describeDifferences joins differences into one line of a readable length. The last one is kept,
// since it has the errors of the repair, one to a line.
func describeDifferences(all []string) string {
	if len(all) == 0 {
		return ""
	}
	last := len(all) - 1
	return strings.Join(slices.Concat(printable.Abbreviate(all[:last]), printable.Abbreviate(strings.Split(all[last], "\n"))), "; ")
}
