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

// A requiredObject is something that the share needs in the kernel.
type requiredObject struct {
	desired.Object
	// effect is what happens to the share while the object cannot be restored.
	effect fault.Effect
	// unlisted keeps the fault out of the status, because saru works without the object.
	unlisted bool
	// onlyIfRefused reports a fault only if the kernel refused the repair. A table that
	// differs again right after it was replaced has only met a second reload of the firewall.
	onlyIfRefused bool
}

// requiredObjects lists all that the share needs in the kernel. Sockets that are bound to an
// interface end only with it, so its link stands for them. Queues of nfnetlink_queue
// belong to their sockets, and no other program can unbind them.
func (rs *runningShare) requiredObjects(ctx context.Context) (all []requiredObject) {
	s := rs.settings
	add := func(o desired.Object, effect fault.Effect) {
		all = append(all, requiredObject{Object: o, effect: effect})
	}
	addRules := func(o desired.Object) {
		all = append(all, requiredObject{Object: o, effect: fault.Close, onlyIfRefused: true})
	}
	for _, l := range rs.lans() {
		add(&interfaceLink{l.Device(), l, rs.share.revalidate, rs.restart}, fault.Close)
		add(l, fault.Degrade)
	}
	if rs.lan != nil {
		addRules(rs.engine.KernelFilter(ctx, s.TableName()))
		add(&vipPlacement{rs.lan, s.VIPs}, fault.Warn)
		add(sysctlsRequiredBy(s), fault.Degrade)
	}
	if rs.insideLAN != nil {
		add(&vipPlacement{rs.insideLAN, partition.Hosts(s.Inside.Address)}, fault.Warn)
	}
	if renewer, ok := rs.filter.(leaseRenewer); ok {
		add(leaseRoute{renewer}, fault.Close)
	}
	for _, rules := range rs.modeHooks.rules {
		addRules(rules)
	}
	for _, p := range rs.paths {
		if p.Group {
			all = append(all, requiredObject{Object: transport.NewGroupMembership(p, s.Bind.Addr()), effect: fault.Warn, unlisted: true})
		}
	}
	return all
}

// newReconciler returns the task that compares the required objects with the kernel, and
// repairs them.
func (rs *runningShare) newReconciler(ctx context.Context) *desired.Reconciler {
	var objects []desired.Object
	byName := map[string]requiredObject{}
	for _, o := range rs.requiredObjects(ctx) {
		objects, byName[o.String()] = append(objects, o.Object), o
	}
	return desired.NewReconciler(func(o desired.Object, outcome desired.Outcome) {
		rs.reportRepair(ctx, byName[o.String()], outcome)
	}, objects...)
}

// reportRepair logs the repairs of an object, and reports what stays broken as a fault.
func (rs *runningShare) reportRepair(ctx context.Context, o requiredObject, outcome desired.Outcome) {
	// The engine logs the repairs of its own table.
	if _, isTable := o.Object.(*engine.KernelFilter); !isTable {
		for _, what := range outcome.RepairedDifferences {
			rs.log.Warn("restored kernel state that another program changed", "state", what)
			rs.events.Note(eventlog.KindKernelState, "restored kernel state that another program changed: %s", what)
		}
	}
	message := strings.ReplaceAll(strings.Join(outcome.RemainingDifferences, "; "), "\n", "; ")
	if o.onlyIfRefused && outcome.Err == nil {
		message = ""
	}
	rs.engine.SetFault(ctx, fault.Fault{Source: fault.Kernel, Subject: o.String(), Effect: o.effect, Unlisted: o.unlisted, Message: message})
}

// awaitRestartRequest returns transport.ErrRecreated when the share must restart, or nil when
// ctx ends.
func (rs *runningShare) awaitRestartRequest(ctx context.Context) error {
	select {
	case err := <-rs.restart:
		return err
	case <-ctx.Done():
		return nil
	}
}
