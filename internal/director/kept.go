package director

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"saru/internal/desired"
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
	desired.Thing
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
			kept{&keptTable{ctx, d.applier, d.settings.tableName()}, closesIfRefused},
			kept{&misplaced{d.lan, d.settings.VIPs}, shown},
			kept{d.settings.required(), degrades})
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
	for _, p := range d.paths {
		if p.group {
			all = append(all, kept{newGroupPath(p, d.settings.Bind.Addr()), logged})
		}
	}
	return all
}

// keeper returns the task that compares the inventory with the kernel and restores it.
func (d *daemon) keeper(ctx context.Context) *desired.Keeper {
	var things []desired.Thing
	effects := map[string]effect{}
	for _, k := range d.inventory(ctx) {
		things, effects[k.String()] = append(things, k.Thing), k.effect
	}
	return desired.NewKeeper(func(t desired.Thing, f desired.Finding) { d.found(ctx, kept{t, effects[t.String()]}, f) }, things...)
}

// found reports a Finding, and applies its effect to the share.
func (d *daemon) found(ctx context.Context, k kept, f desired.Finding) {
	if _, is := k.Thing.(*keptTable); !is { // applier.reset has reported it
		for _, what := range f.Restored {
			d.log.Warn("restored kernel state that another program changed", "what", what)
			d.engine.events.note(eventKernel, "restored kernel state that another program changed: %s", what)
		}
	}
	name, says := k.String(), strings.ReplaceAll(strings.Join(f.Broken, "; "), "\n", "; ")
	if k.effect == closesIfRefused && f.Err == nil {
		says = ""
	}
	if says != "" {
		d.log.Warn("cannot restore kernel state", "what", says)
		d.engine.events.note(eventKernel, "cannot restore kernel state: %s", says)
	}
	switch k.effect {
	case shown:
		d.lanState.set(name, says)
	case degrades:
		d.engine.post(ctx, func(now time.Duration) { d.engine.setBroken(now, name, says) })
	case closes, closesIfRefused:
		d.lanState.set(name, says)
		d.engine.post(ctx, func(now time.Duration) { d.engine.setLink(now, name, says == "") })
	}
}

// setBroken notes what is wrong with something that the share needs, or "" for nothing.
func (e *Engine) setBroken(now time.Duration, what, says string) {
	if says == "" {
		delete(e.broken, what) // fitness tells the core
		return
	}
	e.broken[what], e.unfit = says, says
	e.rate(now)
}

// isBroken says all that is broken, or "".
func (e *Engine) isBroken() string {
	return strings.Join(slices.Sorted(maps.Values(e.broken)), "; ")
}

// watchInterfaces returns errMadeAgain when saru has to start again.
func (d *daemon) watchInterfaces(ctx context.Context) error {
	select {
	case err := <-d.again:
		return err
	case <-ctx.Done():
		return nil
	}
}
