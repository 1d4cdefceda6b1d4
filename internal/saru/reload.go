package saru

import (
	"context"
	"fmt"
	"strings"

	"saru/internal/config"
	"saru/internal/eventlog"
	"saru/internal/saru/settings"
	"saru/partition"
)

// watchReload reloads the configuration at each SIGHUP until ctx ends.
func (d *daemon) watchReload(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-d.hangup:
		}
		d.reloaded(d.reload(ctx))
	}
}

// reloaded reports a refused reload as an event, too.
func (d *daemon) reloaded(err error) {
	d.recordReload(err)
	if err != nil {
		d.events.Note(eventlog.Settings, "the configuration was not reloaded: %v", err)
	}
}

// recordReload logs a refused reload. Status shows it until a reload succeeds.
func (d *daemon) recordReload(err error) {
	if err == nil {
		d.reloadError.Store(nil)
		return
	}
	says := err.Error()
	d.reloadError.Store(&says)
	d.log.Error("the configuration was not reloaded; the old one stays in force", "err", err)
}

// reload applies the keys that can change at run time, and logs those that need a
// restart.
func (d *daemon) reload(ctx context.Context) error {
	next, err := settings.Read(d.Path)
	if err != nil {
		return err
	}
	if next = next.Pick(d.settings.ID); next == nil {
		return config.Invalidf("share %d is not in the configuration any more; restart saru to apply the change", d.settings.ID)
	}
	all := settings.Changes(&d.file, &next.File)
	d.file = next.File
	d.accepted.Store(next.Whole)
	d.notifier.Reload(next)
	for _, c := range all {
		if strings.Contains(c.Key, "notify") {
			d.logSetting("%s has changed", c.Key)
			continue
		}
		switch c.Key {
		case "cluster.weight":
			if err := d.setWeight(ctx, next.Weight); err != nil {
				return err
			}
		case "cluster.ping":
			d.pinger.Change(next.Ping)
			d.logSetting("%s is %v, was %v", c.Key, c.New, c.Old)
		case "share.probe":
			if d.clients != nil {
				d.clients.SetMode(next.Probe)
			}
			d.logSetting("%s is %v, was %v", c.Key, c.New, c.Old)
		case "share.gather":
			if d.division != nil {
				d.division.SetGather(next.Gather)
			}
			d.logSetting("%s is %v, was %v", c.Key, c.New, c.Old)
		case "share.prefer", "share.failback":
			if next.Mode.HasSingleOwner() { // else the mode changes too, which takes a restart
				if err := d.engine.SetPreference(ctx, next.Preference); err != nil {
					return err
				}
			}
			d.logSetting("%s is %v, was %v", c.Key, c.New, c.Old)
		case "control.debug":
			d.Level.Set(d.level(next.Debug))
			d.logSetting("%s is %v, was %v", c.Key, c.New, c.Old)
		default:
			d.logSetting("%s has changed from %v to %v; restart saru to apply the change", c.Key, c.Old, c.New)
		}
	}
	added := d.settings.Unserved(next)
	for _, id := range added {
		d.logSetting("share %d is new; restart saru to apply the change", id)
	}
	if len(all)+len(added) == 0 {
		d.logSetting("the configuration was reloaded; nothing has changed")
	}
	return nil
}

// logSetting logs a change of settings, and keeps it as an event.
func (d *daemon) logSetting(format string, args ...any) {
	d.log.Info(fmt.Sprintf(format, args...))
	d.events.Note(eventlog.Settings, format, args...)
}

// setWeight changes this node's weight until the next start, or reload of
// another one.
func (d *daemon) setWeight(ctx context.Context, weight int) error {
	if weight < 1 || weight > partition.MaxWeight {
		return config.Invalidf("weight %d: use 1 to %d; 'saru drain' gives the share away", weight, partition.MaxWeight)
	}
	if err := d.engine.SetWeight(ctx, weight); err != nil {
		return err
	}
	d.gossip.SetWeight(weight)
	d.logSetting("the weight of this node is %d", weight)
	return nil
}
