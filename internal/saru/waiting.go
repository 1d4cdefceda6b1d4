package saru

import (
	"context"
	"errors"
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
	"saru/partition/lan"
)

// inspectEvery is how often a waiting share looks at the machine.
const inspectEvery = time.Second

// A waitingShare stands in for a share until the machine has all that it needs. After a
// power cut that can take minutes. It touches nothing in the kernel, answers on the control
// socket, and counts as started for systemd, so the boot and the other shares go on.
type waitingShare struct {
	d       *daemon       // has only its control socket open
	file    settings.File // with all shares
	why     atomic.Pointer[string]
	drained atomic.Bool
	events  eventlog.Log
}

// await waits until d's share can start, closes d, and returns an open daemon in its place.
// It returns nil if ctx ends first.
func (d *daemon) await(ctx context.Context, file settings.File, changes *lan.Changes) (*daemon, error) {
	w := &waitingShare{d: d, file: file}
	s, err := w.run(ctx)
	if err = errors.Join(err, d.close(d.Keep)); err != nil || s == nil {
		return nil, err
	}
	next := newDaemon(s, d.Options)
	next.ipvs, next.siblings = d.ipvs, d.siblings
	next.reloadError.Store(d.reloadError.Load())
	if err = next.listen(); err == nil {
		err = next.open(ctx, changes)
	}
	if err != nil {
		return nil, errors.Join(err, next.close(d.Keep))
	}
	if w.drained.Load() {
		next.engine.StartDrained()
	}
	return next, nil
}

// run returns the share's settings as soon as nothing is missing, or nil when ctx ends.
func (w *waitingShare) run(ctx context.Context) (s *settings.Share, err error) {
	d := w.d
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	w.report(errors.Join(d.settings.Missing...))
	d.requests.Handler = w.handler()
	err = task.Run(ctx, d.Ready, d.control,
		task.Func{Name: "watchdog", Do: w.watchdog},
		task.Func{Name: "waiting", Do: func(ctx context.Context) error {
			defer stop()
			s = w.watch(ctx)
			return nil
		}})
	return s, err
}

func (w *waitingShare) watchdog(ctx context.Context) error {
	return feedWatchdog(ctx, w.d.log, func() error { return nil })
}

func (w *waitingShare) watch(ctx context.Context) *settings.Share {
	tick := time.NewTicker(inspectEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-w.d.hangup:
			w.d.recordReload(w.reload())
		case <-tick.C:
		}
		s, err := w.inspect()
		if err == nil {
			return s
		}
		w.report(err)
	}
}

// inspect returns the share's settings, or the reasons why it cannot start.
func (w *waitingShare) inspect() (*settings.Share, error) {
	all, err := w.file.Settings()
	if err != nil {
		return nil, err
	}
	s := all.Pick(w.d.settings.ID)
	if err := preflight.Inspect(s); err != nil {
		return nil, err
	}
	return s, errors.Join(s.Missing...)
}

// reload takes over the whole file, so a mistyped interface or address needs no restart. The
// exceptions are settings that the process has already built on.
func (w *waitingShare) reload() error {
	all, err := settings.Read(w.d.Path)
	if err != nil {
		return err
	}
	was := w.d.settings
	if s := all.Pick(was.ID); s == nil || !slices.Equal(s.ShareIDs, was.ShareIDs) || s.Socket != was.Socket || (s.Inside == nil) != (was.Inside == nil) {
		return config.Invalidf("a share or [share.inside] was added or removed, or control.socket has changed; restart saru to apply the change")
	}
	w.file = all.File
	return nil
}

// report logs the reasons for waiting when they change.
func (w *waitingShare) report(missing error) {
	why := strings.ReplaceAll(missing.Error(), "\n", "; ")
	if was := w.why.Swap(&why); was == nil || *was != why {
		w.d.log.Warn("waiting to start", "why", why)
		w.events.Note(eventlog.Start, "waiting to start: %s", why)
	}
}

func (w *waitingShare) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /status", func(rw http.ResponseWriter, r *http.Request) {
		st := w.status()
		w.d.addOthers(r.Context(), st)
		control.WriteJSON(rw, st)
	})
	mux.HandleFunc("GET /events", w.events.Serve)
	if s := w.d.settings; len(s.VIPs) > 0 {
		mux.HandleFunc("GET /ownership", func(rw http.ResponseWriter, r *http.Request) {
			nothing := ownership.NewReport(s.Plan(), partition.Set{})
			nothing.ID = w.d.planID(s)
			control.WriteJSON(rw, w.d.withSiblings(r.Context(), nothing, r.URL.Query().Get("known")))
		})
	}
	for path, drained := range map[string]bool{"/drain": true, "/undrain": false} {
		mux.HandleFunc("POST "+path, func(rw http.ResponseWriter, _ *http.Request) {
			w.drained.Store(drained)
			control.WriteJSON(rw, struct{}{})
		})
	}
	mux.HandleFunc("/", func(rw http.ResponseWriter, _ *http.Request) {
		http.Error(rw, "waiting to start: "+*w.why.Load(), http.StatusServiceUnavailable)
	})
	return w.d.withMove(w.d.withOthers(mux))
}

func (w *waitingShare) status() *api.Status {
	s, st := w.d.settings, w.d.configuredStatus()
	st.State, st.Why = api.StateWaiting, *w.why.Load()
	st.Members = []api.MemberStatus{{Name: s.Node, Addr: s.Bind.Addr().String(), Role: st.Role, State: st.State, Weight: s.Weight, Version: st.Version}}
	// Programs that read the JSON expect lists and objects here, not null.
	st.Strangers, st.Foreigners, st.LAN, st.Share.Services = []api.AddressConflict{}, []api.RejectedPeer{}, []string{}, []api.ServiceStatus{}
	st.Limited, st.Probes, st.Engine.Drops = map[string]uint64{}, map[string]uint64{}, map[string]uint64{}
	st.Members[0].Clients.By = []string{}
	st.Changes, _ = w.events.After(0, changesShown)
	return st
}
