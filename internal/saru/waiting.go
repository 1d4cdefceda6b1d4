package saru

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"saru/internal/config"
	"saru/internal/control"
	"saru/internal/eventlog"
	"saru/internal/ownership"
	"saru/internal/saru/api"
	"saru/internal/saru/preflight"
	"saru/internal/saru/settings"
	"saru/internal/task"
	"saru/partition"
)

// inspectInterval is how often a waiting share inspects the machine.
const inspectInterval = time.Second

// A waitingShare stands in for a share until the machine has all that it needs. After a
// power cut that can take minutes. It touches nothing in the kernel, answers on the control
// socket, and counts as started for systemd, so the boot and the other shares go on.
type waitingShare struct {
	share *share
	// reason describes what the machine lacks.
	reason atomic.Pointer[string]
	// drained makes the share start drained.
	drained atomic.Bool
	events  eventlog.Log
}

// waitAndOpen waits until the share can start, and opens it. It returns nil if ctx ends first.
func (sh *share) waitAndOpen(ctx context.Context, ready func()) (*runningShare, error) {
	ws := &waitingShare{share: sh}
	s, err := ws.run(ctx, ready)
	if err = errors.Join(err, sh.closeControlSocket()); err != nil || s == nil {
		return nil, err
	}
	return sh.reopen(ctx, s, ws.drained.Load())
}

// run returns the share's settings as soon as nothing is missing, or nil when ctx ends.
func (ws *waitingShare) run(ctx context.Context, ready func()) (s *settings.Share, err error) {
	sh := ws.share
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	ws.setReason(errors.Join(sh.settings().Missing...))
	sh.controlHandler.Handler = sh.process.newRouter(sh, ws).handler()
	err = task.Run(ctx, ready, sh.controlServer,
		task.Func{Name: "watchdog", Do: func(ctx context.Context) error {
			return feedWatchdog(ctx, sh.log, func() error { return nil })
		}},
		task.Func{Name: "waiting", Do: func(ctx context.Context) error {
			defer stop()
			s = ws.pollMachine(ctx)
			return nil
		}})
	return s, err
}

// pollMachine inspects the machine regularly, and after each reload, until the share can
// start. It returns nil when ctx ends.
func (ws *waitingShare) pollMachine(ctx context.Context) *settings.Share {
	tick := time.NewTicker(inspectInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case req := <-ws.share.reloads:
			ws.share.recordReload(ws.reload(req))
		case <-tick.C:
		}
		s, err := ws.inspectMachine()
		if err == nil {
			return s
		}
		ws.setReason(err)
	}
}

// inspectMachine returns the share's settings, or the reasons why it cannot start.
func (ws *waitingShare) inspectMachine() (*settings.Share, error) {
	s, err := ws.share.revalidate()
	if s == nil {
		return nil, err
	}
	if err := preflight.RecordMissing(s); err != nil {
		return nil, err
	}
	return s, errors.Join(s.Missing...)
}

// reload accepts the whole file, so a mistyped interface or address needs no restart. It
// refuses changes to the settings that the process has already built on.
func (ws *waitingShare) reload(req reloadRequest) error {
	if req.err != nil {
		return req.err
	}
	old, s := ws.share.settings(), req.config.Share(ws.share.id)
	if s == nil || !slices.Equal(s.ShareIDs, old.ShareIDs) || s.Socket != old.Socket || (s.Inside == nil) != (old.Inside == nil) {
		return config.Invalidf("a share or [share.inside] was added or removed, or control.socket has changed; restart saru to apply the change")
	}
	ws.share.accepted.Store(req.config)
	return nil
}

// setReason records why the share waits, and logs the reason if it has changed.
func (ws *waitingShare) setReason(missing error) {
	reason := strings.ReplaceAll(missing.Error(), "\n", "; ")
	if old := ws.reason.Swap(&reason); old == nil || *old != reason {
		ws.share.log.Warn("waiting to start", "why", reason)
		ws.events.Note(eventlog.KindStart, "waiting to start: %s", reason)
	}
}

// waitingError is the answer to a request that only a running share can serve.
func (ws *waitingShare) waitingError() error {
	return errors.New("waiting to start: " + *ws.reason.Load())
}

func (ws *waitingShare) addRoutes(mux *http.ServeMux) {
	mux.HandleFunc("GET /events", ws.events.Serve)
	for path, drained := range map[string]bool{"/drain": true, "/undrain": false} {
		mux.HandleFunc("POST "+path, func(w http.ResponseWriter, _ *http.Request) {
			ws.drained.Store(drained)
			control.WriteJSON(w, struct{}{})
		})
	}
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, ws.waitingError().Error(), http.StatusServiceUnavailable)
	})
}

func (ws *waitingShare) status(context.Context) (*api.Status, error) {
	s, st := ws.share.settings(), ws.share.configuredStatus()
	st.State, st.Why = api.StateWaiting, *ws.reason.Load()
	st.Members = []api.MemberStatus{{
		Name: s.Node, Addr: s.Bind.Addr().String(), Role: st.Role, State: st.State, Weight: s.Weight, Version: ws.share.process.Version,
	}}
	// Programs that read the JSON expect lists and objects here, not null.
	st.Strangers, st.Foreigners, st.LAN, st.Share.Services = []api.AddressConflict{}, []api.RejectedPeer{}, []string{}, []api.ServiceStatus{}
	st.Limited, st.Probes, st.Engine.Drops = map[string]uint64{}, map[string]uint64{}, map[string]uint64{}
	st.Members[0].Clients.By = []string{}
	st.Changes, _ = ws.events.EventsAfter(0, eventsInStatus)
	return st, nil
}

// ownershipReport reports the share's plan, and that this director serves none of its buckets.
func (ws *waitingShare) ownershipReport(context.Context) (*ownership.Report, error) {
	s := ws.share.settings()
	if len(s.VIPs) == 0 {
		return nil, ws.waitingError()
	}
	report := ownership.NewReport(s.Plan(), partition.Set{})
	report.ID = ws.share.planID(s)
	return report, nil
}

func (ws *waitingShare) moveTo(context.Context, string) error {
	return fmt.Errorf("share %d is waiting to start here; run 'saru move' on another director", ws.share.id)
}
