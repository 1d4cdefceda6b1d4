package syncd

import (
	"cmp"
	"context"
	"log/slog"
	"slices"

	"saru/internal/input"
	"saru/internal/syncd/engine"
	"saru/internal/syncd/settings"
	"saru/internal/task"
	"saru/syncproto/peer"
)

// A reloader rereads the configuration on request. It applies the changes that it
// can, and logs those that need a restart. It implements task.Task.
type reloader struct {
	Options
	log    *slog.Logger
	engine *engine.Engine
	// setPeers applies sync.peers, and reports whether that works without a restart.
	setPeers func(*peer.UDPConfig) bool
	// current holds the settings in force.
	current *settings.Settings
}

// Run reloads the configuration at each SIGHUP, until ctx ends.
func (r *reloader) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-r.ReloadSignals:
			r.reload(ctx)
		}
	}
}

// Ready returns a closed channel, because a reloader needs no time to start.
func (r *reloader) Ready() <-chan struct{} { return task.Func{}.Ready() }

func (r *reloader) String() string { return "reload" }

// reload reads and applies the configuration. An invalid one changes nothing.
func (r *reloader) reload(ctx context.Context) {
	s, err := settings.Load(r.ConfigPath)
	if err = cmp.Or(input.CheckReloadable(r.ConfigPath), err); err == nil {
		err = r.engine.CheckNextKeys(ctx, s.Keys)
	}
	if err != nil {
		r.log.Error("reload: the configuration is invalid; the old one stays in force", "err", err)
		r.engine.SetWarning("the last reload was refused, and the old configuration stays in force: " + err.Error())
		return
	}
	r.engine.SetWarning("")
	applied := []string{}
	if s.Filter.String() != r.current.Filter.String() {
		r.engine.SetFilter(s.Filter)
		applied = append(applied, "filter")
	}
	if s.MaxDelay != r.current.MaxDelay {
		r.engine.SetMaxDelay(s.MaxDelay)
		r.current.MaxDelay, applied = s.MaxDelay, append(applied, "sync.max_delay")
	}
	if s.LogLevel != r.current.LogLevel {
		r.setLogLevel(s.LogLevel)
		applied = append(applied, "control.debug")
	}
	r.engine.SetKeys(s.Keys)
	if !s.Keys.Equal(r.current.Keys) {
		applied = append(applied, "sync.key_file")
	}
	if !slices.Equal(s.UDP.Peers, r.current.UDP.Peers) && r.setPeers(&s.UDP) {
		r.current.UDP.OwnAddrs = s.UDP.OwnAddrs
		r.current.UDP.Peers, applied = s.UDP.Peers, append(applied, "sync.peers")
	}
	r.current.Filter, r.current.LogLevel, r.current.Keys = s.Filter, s.LogLevel, s.Keys
	if pending := settings.KeysNeedingRestart(r.current, s); len(pending) > 0 {
		r.log.Warn("reload: these changes need a restart of syncd", "keys", pending)
	}
	r.log.Info("reload: the configuration was read again", "changed", applied)
}

func (r *reloader) setLogLevel(l slog.Level) {
	if r.LogLevel != nil && !r.ForceDebug {
		r.LogLevel.Set(l)
	}
}
