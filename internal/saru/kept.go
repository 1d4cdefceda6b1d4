package saru

import (
	"context"
	"strings"

	"saru/internal/desired"
	"saru/internal/eventlog"
	"saru/internal/saru/engine"
	"saru/internal/saru/transport"
	"saru/partition"
)

// An effect is what happens to the share while something cannot be restored.
type effect int

const (
	logged   effect = iota // nothing: saru has other ways
	shown                  // nothing, but status names it
	degrades               // some clients are still served: a healthy director takes the share, if there is one
	closes                 // no client is served: the share closes at once
	// closesIfRefused is closes if the kernel refused to restore it. A table that differs
	// again right after it was replaced has only met a second reload of the firewall.
	closesIfRefused
)

// A kept is something that the share needs in the kernel.
type kept struct {
	desired.Object
	effect effect
}

// inventory lists all that the share needs in the kernel. Sockets that are bound to an
// interface end only with it, so its link stands for them. Queues of nfnetlink_queue
// belong to their sockets, and no other program can unbind them.
func (d *daemon) inventory(ctx context.Context) (all []kept) {
	for _, l := range d.lans() {
		all = append(all, kept{&link{l.Device(), l, d.reread, d.again}, closes}, kept{l, degrades})
	}
	if d.lan != nil {
		all = append(all,
			kept{d.engine.Table(ctx, d.settings.TableName()), closesIfRefused},
			kept{&misplaced{d.lan, d.settings.VIPs}, shown},
			kept{requiredBy(d.settings), degrades})
	}
	if d.inside != nil {
		all = append(all, kept{&misplaced{d.inside, partition.Hosts(d.settings.Inside.Address)}, shown})
	}
	if r, is := d.filter.(renewer); is {
		all = append(all, kept{keptLease{r}, closes})
	}
	if d.forward != nil {
		all = append(all, kept{d.forward.rules, closesIfRefused})
	}
	for _, r := range d.relabelers {
		all = append(all, kept{r, closesIfRefused})
	}
	for _, p := range d.paths {
		if p.Group {
			all = append(all, kept{transport.KeepGroup(p, d.settings.Bind.Addr()), logged})
		}
	}
	return all
}

// keeper returns the task that compares the inventory with the kernel and restores it.
func (d *daemon) keeper(ctx context.Context) *desired.Reconciler {
	var things []desired.Object
	effects := map[string]effect{}
	for _, k := range d.inventory(ctx) {
		things, effects[k.String()] = append(things, k.Object), k.effect
	}
	return desired.NewReconciler(func(t desired.Object, f desired.Outcome) { d.found(ctx, kept{t, effects[t.String()]}, f) }, things...)
}

// found reports a Finding, and applies its effect to the share.
func (d *daemon) found(ctx context.Context, k kept, f desired.Outcome) {
	if _, is := k.Object.(*engine.Table); !is { // applier.reset has reported it
		for _, what := range f.Restored {
			d.log.Warn("restored kernel state that another program changed", "state", what)
			d.events.Note(eventlog.Kernel, "restored kernel state that another program changed: %s", what)
		}
	}
	name, says := k.String(), strings.ReplaceAll(strings.Join(f.Broken, "; "), "\n", "; ")
	if k.effect == closesIfRefused && f.Err == nil {
		says = ""
	}
	if says != "" {
		d.log.Warn("cannot restore kernel state", "fault", says)
		d.events.Note(eventlog.Kernel, "cannot restore kernel state: %s", says)
	}
	switch k.effect {
	case shown:
		d.watcher.Faults.Set(name, says)
	case degrades:
		d.engine.SetBroken(ctx, name, says)
	case closes, closesIfRefused:
		d.watcher.Faults.Set(name, says)
		d.engine.SetLink(ctx, name, says == "")
	}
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
