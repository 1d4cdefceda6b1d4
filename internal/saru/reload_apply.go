package saru

import (
	"context"
	"strings"

	"saru/internal/saru/settings"
)

// An applyFunc gives a running share the new value of one key.
type applyFunc func(ctx context.Context, rs *runningShare, next *settings.Share) error

// applyFuncByKey has all keys and sections that a reload applies. Any other needs a restart.
// packaging/saru.toml marks the same ones as reloadable, and a test compares the two.
var applyFuncByKey = map[string]applyFunc{
	"cluster.weight": func(ctx context.Context, rs *runningShare, next *settings.Share) error {
		return rs.setWeight(ctx, next.Weight)
	},
	"cluster.join": func(ctx context.Context, rs *runningShare, next *settings.Share) error {
		rs.gossip.SetSeeds(next.JoinAddrs)
		rs.share.expectListedNodes(next)
		return rs.engine.SetSeeds(ctx, next)
	},
	"cluster.ping": func(_ context.Context, rs *runningShare, next *settings.Share) error {
		rs.pinger.SetNodes(next.PingNodes)
		return nil
	},
	"share.probe": func(_ context.Context, rs *runningShare, next *settings.Share) error {
		if rs.prober != nil {
			rs.prober.SetMode(next.ProbeMode)
		}
		return nil
	},
	"share.gather": func(_ context.Context, rs *runningShare, next *settings.Share) error {
		if rs.divisionUpdater != nil {
			rs.divisionUpdater.SetGather(next.Gather)
		}
		return nil
	},
	"share.prefer":   applyOwnerPreference,
	"share.failback": applyOwnerPreference,
	"share.priorities": func(ctx context.Context, rs *runningShare, next *settings.Share) error {
		return rs.engine.SetPriorities(ctx, next.File.Share.Priorities)
	},
	"share.failback_delay": func(ctx context.Context, rs *runningShare, next *settings.Share) error {
		return rs.engine.SetFailbackDelay(ctx, next.FailbackDelay)
	},
	"control.debug": func(_ context.Context, rs *runningShare, next *settings.Share) error {
		rs.process.setLogLevel(next.File.Control.Debug)
		return nil
	},
	"control.metrics": func(_ context.Context, rs *runningShare, next *settings.Share) error {
		rs.metricsServer.SetAddress(next.MetricsAddr)
		return nil
	},

	// Every reload applies these, whether they have changed or not.
	"cluster.key_file": applyNothing, "cluster.voters": applyNothing, "control.expect": applyNothing,
	"control.unmatched": applyNothing,
	"share.addresses":   applyNothing, "share.routes": applyNothing, "share.rules": applyNothing, "share.next_hops": applyNothing,
	"share.notify": applyNothing, "notify": applyNothing, "track": applyNothing,
	// The observers read these keys from the accepted configuration.
	"share.services": applyNothing, "share.probe_ports": applyNothing,
	// Package routedmode reads this section from the accepted configuration.
	"share.route": applyNothing,
	// Package lanmode reads this key from the accepted configuration.
	"timing.keep_connections": applyNothing,
}

func applyNothing(context.Context, *runningShare, *settings.Share) error { return nil }

func applyOwnerPreference(ctx context.Context, rs *runningShare, next *settings.Share) error {
	return rs.engine.SetOwnerPreference(ctx, next.OwnerPreference)
}

// findApplyFunc returns the function of a key or of its section, or nil.
func findApplyFunc(key string) applyFunc {
	if apply := applyFuncByKey[key]; apply != nil {
		return apply
	}
	return applyFuncByKey[key[:max(0, strings.LastIndexByte(key, '.'))]]
}

// needsRestart reports whether a change of key to its value in next takes a restart.
func (rs *runningShare) needsRestart(key string, next *settings.Share) bool {
	switch key {
	case "cluster.voters":
		return !rs.canReloadVoters(next)
	case "control.metrics":
		// The packet counters have the port of /fit in their programs.
		return next.FitPort != rs.live.Start.FitPort
	case "share.next_hops":
		return next.Mode != rs.live.Start.Mode
	case "share.prefer", "share.failback":
		// All directors must agree on whether there is an election.
		return !next.ElectsOwner() || !rs.live.Start.ElectsOwner()
	}
	return findApplyFunc(key) == nil
}
