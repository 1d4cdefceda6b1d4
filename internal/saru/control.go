package saru

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"saru/internal/control"
	"saru/internal/saru/api"
	"saru/membership"
)

// handler serves the control socket.
func (d *daemon) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), 3*time.Second)
		defer cancel()
		st, err := d.status(ctx)
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		d.addOthers(ctx, st)
		control.WriteJSON(w, st)
	})
	mux.HandleFunc("GET /explain", d.serveExplain)
	mux.HandleFunc("GET /buckets", d.serveBuckets)
	mux.HandleFunc("GET /ownership", d.serveOwnership)
	mux.HandleFunc("GET /events", d.events.Serve)
	mux.HandleFunc("POST /weight", d.serveWeight)
	mux.HandleFunc("/directors/{name}/{route}", d.serveDirector)
	for path, do := range map[string]func(context.Context) error{
		"/drain": func(ctx context.Context) error {
			probed, _ := d.clients.Status()
			return d.engine.Drain(ctx, probed)
		},
		"/undrain": func(ctx context.Context) error {
			return d.engine.Do(ctx, func(c *membership.Core, now time.Duration) { c.Drain(now, false) })
		},
		"/freeze": func(ctx context.Context) error {
			return d.engine.Do(ctx, func(c *membership.Core, now time.Duration) { c.Freeze(now, true) })
		},
		"/unfreeze": func(ctx context.Context) error {
			return d.engine.Do(ctx, func(c *membership.Core, now time.Duration) { c.Freeze(now, false) })
		},
	} {
		mux.HandleFunc("POST "+path, func(w http.ResponseWriter, r *http.Request) {
			if err := do(r.Context()); err != nil {
				http.Error(w, err.Error(), http.StatusServiceUnavailable)
				return
			}
			control.WriteJSON(w, struct{}{})
		})
	}
	return d.withMove(d.withOthers(mux))
}

func (d *daemon) serveWeight(w http.ResponseWriter, r *http.Request) {
	var body api.Weight
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 4<<10)).Decode(&body); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if err := d.setWeight(r.Context(), body.Weight); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	control.WriteJSON(w, struct{}{})
}
