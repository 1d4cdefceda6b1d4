package saru

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"

	"saru/internal/config"
	"saru/internal/eventlog"
	"saru/internal/input"
	"saru/internal/saru/settings"
)

// A reloadRequest is the result of reading the configuration after a SIGHUP. Each share
// accepts or refuses it on its own, and must not modify it.
type reloadRequest struct {
	config *settings.Config
	err    error
}

// reloadOnSIGHUP reads the configuration at each SIGHUP and passes it to all shares, until
// ctx ends.
func (p *process) reloadOnSIGHUP(ctx context.Context, hangups <-chan os.Signal) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-hangups:
		}
		cfg, err := settings.Read(p.ConfigPath)
		if err = cmp.Or(input.CheckReloadable(p.ConfigPath), err); err == nil {
			err = p.reloadKeys(ctx, cfg)
		}
		for _, sh := range p.shares {
			sh.requestReload(reloadRequest{cfg, err})
		}
	}
}

// requestReload queues req in place of any request that the share has not handled yet. It
// never blocks, since only one goroutine calls it.
func (sh *share) requestReload(req reloadRequest) {
	select {
	case <-sh.reloadRequests:
	default:
	}
	sh.reloadRequests <- req
}

// recordReloadResult logs err if a reload was refused. The status shows that error until a
// later reload succeeds.
func (sh *share) recordReloadResult(err error) {
	if err == nil {
		sh.reloadError.Store(nil)
		return
	}
	sh.reloadError.Store(new(err.Error()))
	sh.log.Error("the configuration was not reloaded; the old one stays in force", "err", err)
}

// addedShareIDs returns the ids of the shares in cfg that the process does not have.
func (p *process) addedShareIDs(cfg *settings.Config) (ids []int) {
	for _, s := range cfg.Shares {
		if !slices.ContainsFunc(p.shares, func(sh *share) bool { return sh.id == s.ID }) {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// handleReloads applies the share's reload requests until ctx ends.
func (rs *runningShare) handleReloads(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case req := <-rs.share.reloadRequests:
			err := rs.reload(ctx, req)
			rs.share.recordReloadResult(err)
			if err != nil {
				rs.events.Add(eventlog.Event{Kind: eventlog.KindSettings, Text: "the configuration was not reloaded: " + err.Error(), IsTrouble: true})
			}
		}
	}
}

// reload applies the keys that can change at run time, and logs those that need a restart.
func (rs *runningShare) reload(ctx context.Context, req reloadRequest) error {
	if req.err != nil {
		return req.err
	}
	sh := rs.share
	next := req.config.Share(sh.id)
	if next == nil {
		return config.Invalidf("share %d is not in the configuration any more; restart saru to apply the change", sh.id)
	}
	if rs.canReloadVoters(next) {
		if err := rs.engine.SetVoters(ctx, next.Voters); err != nil {
			return config.Invalidf("cluster.voters: %v", err)
		}
	}
	previous := sh.acceptedConfig.Swap(req.config).Share(sh.id)
	changes := settings.ChangedKeys(&previous.File, &next.File)
	rs.process.trackers.Configure(req.config.Trackers)
	rs.notifier.Reload(next)
	rs.reloadExpectedDaemons(next)
	rs.addresses.request(next)
	for _, c := range changes {
		if err := rs.applySettingChange(ctx, c, req.config); err != nil {
			return err
		}
	}
	// Only the first share reports new shares, so that each is logged once.
	var added []int
	if sh == rs.process.shares[0] {
		added = rs.process.addedShareIDs(req.config)
	}
	for _, id := range added {
		rs.logSettingChange("share %d is new; restart saru to apply the change", id)
	}
	if len(changes)+len(added) == 0 {
		rs.logSettingChange("the configuration was reloaded; nothing has changed")
	}
	return nil
}

// applySettingChange applies and logs one changed key of cfg. A key that can change at run
// time needs a case here.
func (rs *runningShare) applySettingChange(ctx context.Context, c settings.KeyChange, cfg *settings.Config) error {
	if strings.Contains(c.Key, "notify") || c.Key == "track" {
		// The notifier and the trackers have the new values already. They may hold secrets, and are not logged.
		rs.logSettingChange("%s has changed", c.Key)
		return nil
	}
	switch next := cfg.Share(rs.share.id); c.Key {
	case "cluster.weight":
		return rs.setWeight(ctx, next.Weight)
	case "cluster.join":
		rs.gossip.SetSeeds(next.JoinAddrs)
		rs.share.expectListedNodes(next)
		if err := rs.engine.SetSeeds(ctx, next); err != nil {
			return err
		}
	case "cluster.voters":
		if !rs.canReloadVoters(next) {
			rs.logSettingChange("%s has changed from %v to %v; restart saru to apply the change", c.Key, c.Old, c.New)
			return nil
		}
	case "cluster.ping":
		rs.pinger.SetNodes(next.PingNodes)
	case "share.probe":
		if rs.prober != nil {
			rs.prober.SetMode(next.ProbeMode)
		}
	case "share.gather":
		if rs.divisionUpdater != nil {
			rs.divisionUpdater.SetGather(next.Gather)
		}
	case "share.prefer", "share.failback":
		// All directors must agree on whether there is an election.
		if !next.ElectsOwner() || !rs.startSettings.ElectsOwner() {
			rs.logSettingChange("%s has changed from %v to %v; restart saru to apply the change", c.Key, c.Old, c.New)
			return nil
		}
		if err := rs.engine.SetOwnerPreference(ctx, next.OwnerPreference); err != nil {
			return err
		}
	case "share.addresses", "share.routes", "share.rules":
		// These lists may be long. applyReloadedAddresses logs what it has done, or what it waits for.
		rs.logSettingChange("%s has changed", c.Key)
		return nil
	case "share.failback_delay":
		if err := rs.engine.SetFailbackDelay(ctx, next.FailbackDelay); err != nil {
			return err
		}
	case "share.route.hold", "share.route.linger", "share.route.last_resort":
		// routedMode reads these from the accepted configuration.
	case "control.expect", "cluster.key_file":
		// Every reload applies these keys, whether they have changed or not.
	case "control.debug":
		rs.process.setLogLevel(cfg.Debug)
	default:
		rs.logSettingChange("%s has changed from %v to %v; restart saru to apply the change", c.Key, c.Old, c.New)
		return nil
	}
	rs.logSettingChange("%s is %v, was %v", c.Key, c.New, c.Old)
	return nil
}

// canReloadVoters reports whether a reload applies next.Voters. It does not if the quorum policy
// changes too, or this node's name, which can depend on the list.
func (rs *runningShare) canReloadVoters(next *settings.Share) bool {
	return len(next.Voters) > 0 && len(rs.startSettings.Voters) > 0 && next.NodeName == rs.startSettings.NodeName
}

// listVoters returns the value of cluster.voters that is in force.
func (rs *runningShare) listVoters() []string {
	if s := rs.share.acceptedConfig.Load().Share(rs.share.id); rs.canReloadVoters(s) {
		return s.File.Cluster.Voters
	}
	return rs.startSettings.File.Cluster.Voters
}

// logSettingChange logs a change of settings, and keeps it as an event.
func (rs *runningShare) logSettingChange(format string, args ...any) {
	rs.log.Info(fmt.Sprintf(format, args...))
	rs.events.Note(eventlog.KindSettings, format, args...)
}

// loadJoinAddrs returns cluster.join as of the last reload.
func (rs *runningShare) loadJoinAddrs() []netip.AddrPort {
	if s := rs.share.acceptedConfig.Load().Share(rs.share.id); s != nil {
		return s.JoinAddrs
	}
	return rs.startSettings.JoinAddrs
}
