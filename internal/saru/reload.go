package saru

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"saru/internal/base/input"
	"saru/internal/base/printable"
	"saru/internal/config"
	"saru/internal/daemon/eventlog"
	"saru/internal/saru/settings"
)

// A reloadRequest is the result of reading the configuration for a reload. Each share
// accepts or refuses it on its own, and must not modify it.
type reloadRequest struct {
	config *settings.Config
	err    error
	// hasNewKeys is true if the process has just taken other keys from the key file.
	hasNewKeys bool
	// answers has room for each share's answer. It is nil after a SIGHUP, when nobody waits.
	answers chan<- reloadAnswer
}

// reloadOnRequest reloads at each SIGHUP and each POST /reload, until ctx ends.
func (p *process) reloadOnRequest(ctx context.Context, hangups <-chan os.Signal) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-hangups:
			p.startReload(ctx, false, nil)
		case call := <-p.reloadCalls:
			answers := make(chan reloadAnswer, len(p.shares))
			p.startReload(ctx, call.guardsKeys, answers)
			call.done <- p.collectReloadAnswers(ctx, answers)
		}
	}
}

// startReload reads the configuration, and passes it to all shares.
func (p *process) startReload(ctx context.Context, guardsKeys bool, answers chan<- reloadAnswer) {
	var inForce []*settings.Share
	for _, sh := range p.shares {
		inForce = append(inForce, sh.acceptedConfig.Load().Share(sh.id), sh.settings())
	}
	cfg, err := p.readConfig(inForce)
	p.files.Recheck()
	hasNewKeys := false
	if err = cmp.Or(input.CheckReloadable(p.ConfigPath), err); err == nil {
		hasNewKeys, err = p.reloadKeys(ctx, cfg, guardsKeys)
	}
	for _, sh := range p.shares {
		sh.requestReload(reloadRequest{config: cfg, err: err, hasNewKeys: hasNewKeys, answers: answers})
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
			result, err := rs.reload(ctx, req)
			rs.share.recordReloadResult(err)
			if err != nil {
				rs.events.Add(eventlog.Event{Kind: eventlog.KindSettings, Text: "the configuration was not reloaded: " + err.Error(), IsTrouble: true})
			} else if req.answers != nil {
				rs.awaitAddressChange(ctx, req.config.Share(rs.share.id), &result)
			}
			req.answer(rs.share.id, result, err)
		}
	}
}

// reload applies the keys that can change at run time, and logs those that need a restart.
func (rs *runningShare) reload(ctx context.Context, req reloadRequest) (result reloadAnswer, _ error) {
	if req.err != nil {
		return result, req.err
	}
	sh := rs.share
	next := req.config.Share(sh.id)
	if next == nil {
		return result, config.Invalidf("share %d is not in the configuration any more; restart saru to apply the change", sh.id)
	}
	if err := next.CheckInterfacesFound(); err != nil {
		return result, err
	}
	if rs.canReloadVoters(next) {
		if err := rs.engine.SetVoters(ctx, next.Voters); err != nil {
			return result, config.Invalidf("cluster.voters: %v", err)
		}
	}
	previous := sh.acceptedConfig.Swap(req.config).Share(sh.id)
	if previous.CheckInterfacesFound() != nil {
		// The share has waited for its interfaces, and only the settings of its start have their names.
		previous = rs.live.Start
	}
	restartKeys := rs.listRestartKeys()
	rs.restartKeys.Store(&restartKeys)
	for _, key := range restartKeys {
		result.RestartKeys = append(result.RestartKeys, rs.process.nameShareOfKey(sh.id, key, key))
	}
	rs.process.trackers.Configure(req.config)
	rs.notifier.Reload(next)
	rs.reloadExpectedDaemons(next)
	sh.hostNetwork.NoteReload()
	rs.addresses.request(next)
	for _, c := range settings.ChangedKeys(&previous.File, &next.File) {
		if slices.Contains(restartKeys, c.Key) {
			continue
		}
		// A key that needs a restart, and is not among restartKeys, is back at the value in force.
		if !rs.needsRestart(c.Key, next) {
			if err := findApplyFunc(c.Key)(ctx, rs, next); err != nil {
				return result, err
			}
		}
		result.appliedChanges = append(result.appliedChanges, c)
		rs.logSettingChange("%s", describeSettingChange(c))
	}
	rs.logChangesNeedingRestart(req.config, restartKeys)
	if len(result.appliedChanges)+len(restartKeys) == 0 && !req.hasNewKeys {
		rs.logSettingChange("saru.toml was reloaded; nothing in it has changed")
	}
	return result, nil
}

// logChangesNeedingRestart logs how cfg differs from the share's start in the given keys.
func (rs *runningShare) logChangesNeedingRestart(cfg *settings.Config, restartKeys []string) {
	next := cfg.Share(rs.share.id)
	for _, c := range settings.ChangedKeys(&rs.live.Start.File, &next.File) {
		if slices.Contains(restartKeys, c.Key) {
			rs.logSettingChange("%s has changed from %v to %v; restart saru to apply the change", c.Key, c.Old, c.New)
		}
	}
	if slices.Contains(restartKeys, keyFileKey) {
		rs.logSettingChange("the key file has other keys; run 'saru reload' or restart saru to apply them")
	}
	if slices.Contains(restartKeys, ownAddressKey) {
		rs.logSettingChange("%s has changed; restart saru to apply the change", ownAddressKey)
	}
	// Only the first share logs new shares, so that each is logged once.
	if rs.share == rs.process.shares[0] {
		for _, id := range rs.process.addedShareIDs(cfg) {
			rs.logSettingChange("share %d is new; restart saru to apply the change", id)
		}
	}
}

// describeSettingChange words a change for the log and for 'saru reload'.
func describeSettingChange(c settings.KeyChange) string {
	if c.Key == "share.next_hops" {
		return describeNextHopChange(c)
	}
	// Programs' command lines may hold secrets, and the lists of addresses may be long.
	// applyReloadedAddresses logs what it has done, or what it waits for.
	if strings.Contains(c.Key, "notify") || c.Key == "track" || isAddressChange(c) {
		return c.Key + " has changed"
	}
	return fmt.Sprintf("%s is %v, was %v", c.Key, c.New, c.Old)
}

// describeNextHopChange says what the change means for the router's route, which saru cannot see.
func describeNextHopChange(c settings.KeyChange) string {
	before, _ := c.Old.([]string)
	after, _ := c.New.([]string)
	subtract := func(all, others []string) []string {
		return slices.DeleteFunc(slices.Clone(all), func(hop string) bool { return slices.Contains(others, hop) })
	}
	var clauses []string
	if lost := subtract(before, after); len(lost) > 0 {
		clauses = append(clauses, fmt.Sprintf("share.next_hops has lost %s, so clients get no answer if the router's route still leads there", printable.JoinAbbreviated(lost)))
	}
	if gained := subtract(after, before); len(gained) > 0 {
		clauses = append(clauses, fmt.Sprintf("share.next_hops has gained %s, so extend the router's route once all directors have reloaded", printable.JoinAbbreviated(gained)))
	}
	return cmp.Or(strings.Join(clauses, "; "), "share.next_hops has another order")
}

// canReloadVoters reports whether a reload applies next.Voters. It does not if the quorum policy
// changes too, or this node's name, which can depend on the list.
func (rs *runningShare) canReloadVoters(next *settings.Share) bool {
	return len(next.Voters) > 0 && len(rs.live.Start.Voters) > 0 && next.NodeName == rs.live.Start.NodeName
}

// listVoters returns the value of cluster.voters that is in force.
func (rs *runningShare) listVoters() []string {
	if s := rs.live.Reloaded(); rs.canReloadVoters(s) {
		return s.File.Cluster.Voters
	}
	return rs.live.Start.File.Cluster.Voters
}

// logSettingChange logs a change of settings, and keeps it as an event.
func (rs *runningShare) logSettingChange(format string, args ...any) {
	rs.log.Info(fmt.Sprintf(format, args...))
	rs.events.Note(eventlog.KindSettings, format, args...)
}
