package saru

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"

	"saru/internal/config"
	"saru/internal/control"
	"saru/internal/saru/api"
	"saru/internal/saru/settings"
	"saru/membership"
	"saru/partition/forward"
)

// openRelabelers puts the frames to this director's own MACs under the filter's lease.
//
// Real servers' packets to other hosts stay outside the lease. Each reaches one director
// only, and a former owner can still translate the replies of connections that it knows.
func (d *daemon) openRelabelers() error {
	s := d.settings
	labels := map[string]net.HardwareAddr{s.Interface: s.SharedMAC}
	if in := s.Inside; in != nil && in.Interface != s.Interface {
		labels[in.Interface] = in.MAC
	}
	for device, mac := range labels {
		r, err := forward.OpenRelabeler(device, s.ID, s.Plan().VIPs, mac)
		if err != nil {
			return config.ListenErrorf(err, "share.mode = %q: %w", settings.ModeSingle, err)
		}
		d.relabelers = append(d.relabelers, r)
	}
	return nil
}

// ownerStatus adds the owner and the reasons for choosing it to st, which has its members.
func ownerStatus(st *api.Status, snap *membership.Snapshot) {
	st.Share.Prefer, st.Share.Failback, st.Share.Pinned = snap.Preference.Order, &snap.Preference.Failback, snap.Pinned
	for _, m := range st.Members {
		if m.Buckets > 0 && m.State != "foreign" {
			st.Share.Owner = m.Name
		}
	}
}

// withMove serves POST /move for the share that the request names. It leaves all other
// requests to next.
func (d *daemon) withMove(next http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", next)
	mux.HandleFunc("POST /move", func(w http.ResponseWriter, r *http.Request) {
		var m api.Move
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 4<<10)).Decode(&m); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		switch err := d.move(r.Context(), m); {
		case config.ExitStatus(err) == 2:
			http.Error(w, err.Error(), http.StatusBadRequest)
		case err != nil:
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		default:
			control.WriteJSON(w, struct{}{})
		}
	})
	return mux
}

func (d *daemon) move(ctx context.Context, m api.Move) error {
	switch s := d.settings.Pick(m.Share); {
	case s == nil:
		return config.Invalidf("share %d: no such share; 'saru status' lists the shares", m.Share)
	case len(s.VIPs) == 0:
		return config.Invalidf("%v; run 'saru move' on a director", errNoShare)
	case !s.Mode.HasSingleOwner():
		return config.Invalidf("share %d: in mode %q all directors serve; use 'saru drain' or 'saru weight'", s.ID, s.Mode)
	case s != d.settings:
		return control.AsInvalid(control.NewClient(s.Socket).Post(ctx, "/move", m, nil))
	case d.engine == nil:
		return fmt.Errorf("share %d is waiting to start here; run 'saru move' on another director", s.ID)
	}
	return d.engine.Move(ctx, m.Director)
}
