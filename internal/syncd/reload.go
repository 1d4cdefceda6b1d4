package syncd

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"saru/internal/base/input"
	"saru/internal/base/task"
	"saru/internal/config"
	"saru/internal/daemon/control"
	"saru/internal/daemon/filewatch"
	"saru/internal/interdaemon/inherit"
	"saru/internal/syncd/engine"
	"saru/internal/syncd/settings"
	"saru/syncproto/peer"
)

// A reloader rereads the configuration on request. It applies the changes that it
// can, and logs those that need a restart. It implements task.Task.
type reloader struct {
	Options
	log    *slog.Logger
	engine *engine.Engine
	files  *filewatch.Watcher
	// setPeers applies sync.peers, and reports whether that works without a restart.
	setPeers func(*peer.UDPConfig) bool
	// moveMetrics applies control.metrics.
	moveMetrics func(*settings.Settings)
	// calls has the requests of POST /reload.
	calls <-chan reloadCall
	// current holds the settings in force.
	current *settings.Settings
	// peersInUse is current.UDP.Peers without the witnesses, or nil before applyPeers has run.
	peersInUse []netip.AddrPort
	// loadedFile is the file that was last accepted.
	loadedFile atomic.Pointer[control.LoadedFile]
}

// A reloadCall is a request of POST /reload.
type reloadCall struct {
	guardsKeys bool
	// answer must be called once, with the result or with the reason of a refusal.
	answer func(control.ReloadResult, error)
}

// Run reloads the configuration at each SIGHUP and each call, until ctx ends.
func (r *reloader) Run(ctx context.Context) error {
	for {
		var witnessPoll <-chan time.Time
		if r.current.InheritedDirectors.MayHaveWitnesses() {
			// If this fails, as while the network changes, the next round tries again.
			r.applyPeers(r.current)
			witnessPoll = time.After(inherit.WitnessPollInterval)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-witnessPoll:
		case <-r.ReloadSignals:
			r.reload(ctx, false)
		case call := <-r.calls:
			call.answer(r.reload(ctx, call.guardsKeys))
		}
	}
}

// Ready returns a closed channel, because a reloader needs no time to start.
func (r *reloader) Ready() <-chan struct{} { return task.Func{}.Ready() }

func (r *reloader) String() string { return "reload" }

// reload reads and applies the configuration. An invalid one changes nothing. guardsKeys has the
// effect of Settings.GuardsKeys.
func (r *reloader) reload(ctx context.Context, guardsKeys bool) (result control.ReloadResult, _ error) {
	s, err := loadForReload(r.ConfigPath, r.current)
	r.files.Recheck()
	if err = cmp.Or(input.CheckReloadable(r.ConfigPath), err); err == nil && (guardsKeys || s.GuardsKeys) {
		err = r.engine.CheckNextKeys(ctx, s.Keys)
	}
	if err != nil {
		r.log.Error("reload: the configuration is invalid; the old one stays in force", "err", err)
		r.engine.SetReloadError(err.Error())
		return result, err
	}
	r.engine.SetReloadError("")
	r.recordLoadedFile(s)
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
	if s.MetricsAddr != r.current.MetricsAddr {
		r.moveMetrics(s)
		r.current.MetricsAddr = s.MetricsAddr
		applied = append(applied, "control.metrics")
	}
	r.engine.SetKeys(s.Keys)
	if !s.Keys.Equal(r.current.Keys) {
		applied = append(applied, "sync.key_file")
	}
	if r.applyPeers(s) {
		if !slices.Equal(s.UDP.Peers, r.current.UDP.Peers) {
			applied = append(applied, "sync.peers")
		}
		r.current.UDP.Peers = s.UDP.Peers
		r.current.UDP.OwnAddrs = s.UDP.OwnAddrs
		r.current.InheritedDirectors = s.InheritedDirectors
	}
	r.current.Filter = s.Filter
	r.current.LogLevel = s.LogLevel
	r.current.Keys = s.Keys
	r.current.KeyFile = s.KeyFile
	r.current.GuardsKeys = s.GuardsKeys
	result.RestartKeys = settings.KeysNeedingRestart(r.current, s)
	r.engine.SetRestartKeys(result.RestartKeys)
	if len(result.RestartKeys) > 0 {
		r.log.Warn("reload: these changes need a restart of syncd", "keys", result.RestartKeys)
	}
	r.log.Info("reload: the configuration was read again", "changed", applied)
	for _, key := range applied {
		result.Changes = append(result.Changes, describeChange(key, s))
	}
	return result, nil
}

func (r *reloader) recordLoadedFile(s *settings.Settings) {
	r.loadedFile.Store(&control.LoadedFile{Path: r.ConfigPath, Text: s.Text})
}

// addRoutes returns a handler that serves the loaded file, and passes other requests to next.
func (r *reloader) addRoutes(next http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+control.LoadedFileRoute, func(w http.ResponseWriter, _ *http.Request) { control.WriteJSON(w, r.loadedFile.Load()) })
	mux.Handle("/", next)
	return mux
}

// applyPeers switches to the peers of s, without the witnesses. It reports whether they are in force.
func (r *reloader) applyPeers(s *settings.Settings) bool {
	next := s.UDP
	if v := s.InheritedDirectors; v != nil {
		next.Peers = s.PeersAt(v.ListDirectors())
	}
	if r.peersInUse == nil {
		r.peersInUse = r.current.UDP.Peers
	}
	if slices.Equal(next.Peers, r.peersInUse) && slices.Equal(next.OwnAddrs, r.current.UDP.OwnAddrs) {
		return true
	}
	if !r.setPeers(&next) {
		return false
	}
	r.peersInUse = next.Peers
	return true
}

// describeChange words the change of a key to its value in s, for an operator.
func describeChange(key string, s *settings.Settings) string {
	switch key {
	case "sync.key_file":
		return "the keys have changed"
	case "sync.peers":
		var hosts []netip.Addr
		for _, at := range s.UDP.Peers {
			hosts = append(hosts, at.Addr())
		}
		return "the directors are " + inherit.Join(hosts)
	}
	return key + " has changed"
}

// reloadBeforeStart replaces the settings of a syncd that still waits for its network. Nothing but
// the control socket is open yet, so all other keys can change.
func reloadBeforeStart(log *slog.Logger, path string, current *settings.Settings) (result control.ReloadResult, _ error) {
	s, err := loadForReload(path, current)
	if err = cmp.Or(input.CheckReloadable(path), err); err == nil && s.ControlSocket != current.ControlSocket {
		err = config.Invalidf("control.socket has changed; restart syncd to apply the change")
	}
	if err != nil {
		log.Error("reload: the configuration is invalid; the old one stays in force", "err", err)
		return result, err
	}
	*current = *s
	log.Info("reload: the configuration was read again")
	if _, err := s.LocateInterface(); err != nil {
		result.Pending = []string{"waiting for the network: " + err.Error()}
	} else {
		result.Changes = []string{"the wait for the network is over"}
	}
	return result, nil
}

func (r *reloader) setLogLevel(l slog.Level) {
	if r.LogLevel != nil && !r.ForceDebug {
		r.LogLevel.Set(l)
	}
}
