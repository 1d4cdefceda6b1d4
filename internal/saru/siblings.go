package saru

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"saru/internal/control"
	"saru/internal/saru/api"
	"saru/internal/saru/settings"
)

// othersWithin bounds the wait for another share's answer.
const othersWithin = 2 * time.Second

// addOthers adds the other shares to the first's status.
func (d *daemon) addOthers(ctx context.Context, st *api.Status) {
	st.Shares = []api.ShareSummary{st.ShareSummary()}
	ctx, cancel := context.WithTimeout(ctx, othersWithin)
	defer cancel()
	for _, o := range d.settings.Others {
		var other api.Status
		if err := control.NewClient(o.Socket).Get(ctx, "/status", &other); err != nil {
			other = api.Status{State: "unknown", Why: err.Error(), Share: api.ShareStatus{ID: o.ID, Addresses: settings.VIPTexts(o.VIPs)}}
		}
		st.Shares = append(st.Shares, other.ShareSummary())
		st.Notify.AddFaults(o.ID, other.Notify)
	}
}

// withOthers routes requests between shares. A command goes to all. A question about a
// flow goes to the share that has its address.
func (d *daemon) withOthers(own http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost && len(d.settings.Others) > 0 && !strings.HasPrefix(r.URL.Path, "/directors/") {
			d.postToAll(own, w, r)
			return
		}
		if id, err := strconv.Atoi(r.URL.Query().Get("share")); err == nil && r.URL.Path == "/events" && id != d.settings.ID {
			if o := d.settings.Pick(id); o != nil {
				passOn(w, r, o, nil)
			}
			return // a share that this node lacks has no events
		}
		if r.URL.Path == "/explain" {
			if o := d.settings.OtherWith(r.URL.Query().Get("vip")); o != nil {
				passOn(w, r, o, nil)
				return
			}
		}
		own.ServeHTTP(w, r)
	})
}

// postToAll has all shares do something: the first, and at once the others.
func (d *daemon) postToAll(own http.Handler, w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 4<<10))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	var g errgroup.Group
	for _, o := range d.settings.Others {
		g.Go(func() error {
			answer, err := control.NewClient(o.Socket).Do(r.Context(), r.Method, r.URL.Path, bytes.NewReader(body))
			if err != nil {
				return fmt.Errorf("share %d: %w", o.ID, err)
			}
			return answer.Close()
		})
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	first := &heldAnswer{header: http.Header{}, status: http.StatusOK}
	own.ServeHTTP(first, r)
	if err := g.Wait(); err != nil && first.status == http.StatusOK {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.WriteHeader(first.status)
	_, _ = w.Write(first.body.Bytes()) // fails only if the client has gone
}

// A heldAnswer keeps an answer until the others are known.
type heldAnswer struct {
	header http.Header
	status int
	body   bytes.Buffer
}

// Header implements http.ResponseWriter.
func (h *heldAnswer) Header() http.Header { return h.header }

// WriteHeader implements http.ResponseWriter.
func (h *heldAnswer) WriteHeader(status int) { h.status = status }

// Write implements http.ResponseWriter.
func (h *heldAnswer) Write(b []byte) (int, error) { return h.body.Write(b) }

// passOn lets another share answer.
func passOn(w http.ResponseWriter, r *http.Request, o *settings.Share, body io.Reader) {
	ctx, cancel := context.WithTimeout(r.Context(), othersWithin)
	defer cancel()
	answer, err := control.NewClient(o.Socket).Do(ctx, r.Method, r.URL.RequestURI(), body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	defer answer.Close()
	w.Header().Set("Content-Type", "application/json")
	_, _ = io.Copy(w, answer)
}
