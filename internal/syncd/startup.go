package syncd

import (
	"context"
	"log/slog"
	"net/http"
	"net/netip"
	"sync/atomic"
	"time"

	"saru/internal/base/task"
	"saru/internal/config"
	"saru/internal/daemon/control"
	"saru/internal/netif"
	"saru/internal/syncd/api"
	"saru/internal/syncd/settings"
	"saru/syncproto/peer"
)

// networkPollInterval is how often a starting syncd looks for its network.
const networkPollInterval = 250 * time.Millisecond

// A startupHandler serves the control socket from the start. It answers by itself while syncd
// waits for its network, and then passes requests to the engine.
type startupHandler struct {
	// waitingStatus is the status to report while syncd waits for its network, or nil.
	waitingStatus atomic.Pointer[api.Status]
	engineHandler atomic.Pointer[http.Handler]
	// reloadCalls passes POST /reload to awaitNetwork, and later to the reloader.
	reloadCalls chan reloadCall
}

func (h *startupHandler) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	if req.Method == http.MethodPost && req.URL.Path == "/reload" {
		h.serveReload(w, req)
		return
	}
	for {
		switch engine, st := h.engineHandler.Load(), h.waitingStatus.Load(); {
		case engine != nil:
			(*engine).ServeHTTP(w, req)
		case st != nil && req.Method == http.MethodGet && req.URL.Path == "/status":
			control.WriteJSON(w, st)
		case st != nil:
			http.Error(w, "syncd is "+st.DegradedReason, http.StatusServiceUnavailable)
		// The engine is being opened, so try again shortly.
		case task.Pause(req.Context(), 10*time.Millisecond):
			continue
		default:
			http.Error(w, "syncd is stopping", http.StatusServiceUnavailable)
		}
		return
	}
}

func (h *startupHandler) serveReload(w http.ResponseWriter, req *http.Request) {
	var result control.ReloadResult
	refusal := make(chan error, 1)
	answer := func(res control.ReloadResult, err error) { result = res; refusal <- err }
	select {
	case h.reloadCalls <- reloadCall{control.AsksToGuardKeys(req), answer}:
		err := <-refusal
		control.WriteReloadResult(w, result, err)
	case <-req.Context().Done():
		http.Error(w, "syncd is stopping", http.StatusServiceUnavailable)
	}
}

// awaitNetwork waits for the interfaces, carrier, address and port that s needs, and names what is
// missing in the log, in the status and to systemd. A syncd that started without its network
// would hear no peer and call itself synced.
//
// A reload replaces *s meanwhile, so that correcting a mistyped interface or address needs no restart.
func (h *startupHandler) awaitNetwork(ctx context.Context, log *slog.Logger, s *settings.Settings, o Options) (netif.Location, error) {
	start := time.Now()
	wait := task.NetworkWait{Log: log}
	for {
		place, err := s.LocateInterface()
		if err == nil {
			err = netif.RequireNoOutgoingConn(netip.AddrPortFrom(place.Addr, s.UDP.Group.Port()), 1)
		}
		if !config.IsNotReady(err) {
			return place, err
		}
		why := "waiting for the network: " + err.Error()
		h.waitingStatus.Store(&api.Status{
			Node: s.Node, Source: "none", WaitingFor: err.Error(), DegradedReason: why, UptimeSeconds: time.Since(start).Seconds(),
			Keys: s.Keys.Fingerprints(), Limitations: []string{}, Peers: []peer.PeerStatus{}, RecordsByOutcome: map[string]uint64{},
		})
		wait.Report(err)
		select {
		case <-ctx.Done():
			return place, ctx.Err()
		case <-o.ReloadSignals:
			_, _ = reloadBeforeStart(log, o.ConfigPath, s) // It logs a refusal.
		case call := <-h.reloadCalls:
			call.answer(reloadBeforeStart(log, o.ConfigPath, s))
		case <-time.After(networkPollInterval):
		}
	}
}
