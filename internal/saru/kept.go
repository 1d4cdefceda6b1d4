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

// A kept is something that the share needs in the kernel.
type kept struct {
	desired.Object
	// effect is what happens to the share while the object cannot be restored.
	effect fault.Effect
	// unlisted keeps the fault out of the status, because saru works without the object.
	unlisted bool
	// onlyIfRefused makes it a fault only if the kernel refused the repair. A table that
	// differs again right after it was replaced has only met a second reload of the firewall.
	onlyIfRefused bool
}

// inventory lists all that the share needs in the kernel. Sockets that are bound to an
// interface end only with it, so its link stands for them. Queues of nfnetlink_queue
// belong to their sockets, and no other program can unbind them.
func (d *daemon) inventory(ctx context.Context) (all []kept) {
	for _, l := range d.lans() {
		all = append(all, kept{Object: &link{l.Device(), l, d.reread, d.again}, effect: fault.Close}, kept{Object: l, effect: fault.Degrade})
	}
	if d.lan != nil {
		all = append(all,
			kept{Object: d.engine.Table(ctx, d.settings.TableName()), effect: fault.Close, onlyIfRefused: true},
			kept{Object: &misplaced{d.lan, d.settings.VIPs}, effect: fault.Warn},
			kept{Object: requiredBy(d.settings), effect: fault.Degrade})
	}
	if d.inside != nil {
		all = append(all, kept{Object: &misplaced{d.inside, partition.Hosts(d.settings.Inside.Address)}, effect: fault.Warn})
	}
	if r, is := d.filter.(renewer); is {
		all = append(all, kept{Object: keptLease{r}, effect: fault.Close})
	}
	if d.forward != nil {
		all = append(all, kept{Object: d.forward.rules, effect: fault.Close, onlyIfRefused: true})
	}
	for _, r := range d.relabelers {
		all = append(all, kept{Object: r, effect: fault.Close, onlyIfRefused: true})
	}
	for _, p := range d.paths {
		if p.Group {
			all = append(all, kept{Object: transport.KeepGroup(p, d.settings.Bind.Addr()), effect: fault.Warn, unlisted: true})
		}
	}
	return all
}

// keeper returns the task that compares the inventory with the kernel and restores it.
func (d *daemon) keeper(ctx context.Context) *desired.Reconciler {
	var things []desired.Object
	byName := map[string]kept{}
	for _, k := range d.inventory(ctx) {
		things, byName[k.String()] = append(things, k.Object), k
	}
	return desired.NewReconciler(func(t desired.Object, f desired.Outcome) { d.found(ctx, byName[t.String()], f) }, things...)
}

// found logs the repairs of an object, and reports what stays broken as a fault.
func (d *daemon) found(ctx context.Context, k kept, f desired.Outcome) {
	if _, is := k.Object.(*engine.Table); !is { // applier.reset has reported it
		for _, what := range f.Restored {
			d.log.Warn("restored kernel state that another program changed", "state", what)
			d.events.Note(eventlog.Kernel, "restored kernel state that another program changed: %s", what)
		}
	}
	message := strings.ReplaceAll(strings.Join(f.Broken, "; "), "\n", "; ")
	if k.onlyIfRefused && f.Err == nil {
		message = ""
	}
	d.engine.SetFault(ctx, fault.Fault{Source: fault.Kernel, Subject: k.String(), Effect: k.effect, Unlisted: k.unlisted, Message: message})
}

// watchInterfaces returns ErrRecreated when saru has to start again.
func (d *daemon) watchInterfaces(ctx context.Context) error {
	select {
	case err := <-d.again:
		return err
	case <-ctx.Done():
		return nil
	}
}
