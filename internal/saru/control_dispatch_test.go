package saru

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"saru/internal/daemon/eventlog"
	"saru/internal/saru/settings"
)

// 'saru events --all' asks each member for all shares of the asking node. A witness has fewer.
func TestEventQueryForUnknownShareReturnsNoEvents(t *testing.T) {
	for _, others := range [][]*settings.Share{nil, {{ID: 2}}} {
		p := newTestProcess(append([]*settings.Share{{ID: 1}}, others...)...)
		rs := newRunningShare(p.shares[0])
		rs.events.Note(eventlog.KindStart, "started")
		for query, want := range map[string]bool{"": true, "?share=1": true, "?share=3": false} {
			w := httptest.NewRecorder()
			p.newDispatcher(rs.share, rs).handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/events"+query, nil))
			if w.Code != http.StatusOK || (w.Body.Len() > 0) != want {
				t.Errorf("%q with %d other shares: %d, %s", query, len(others), w.Code, w.Body)
			}
		}
	}
}

// The first share's socket answers for the process, even while that share waits. A later
// share's socket answers for that share alone.
func TestFirstSocketReportsAllSharesAndOthersOnlyTheirOwn(t *testing.T) {
	absent := filepath.Join(t.TempDir(), "absent.sock")
	p := newTestProcess(&settings.Share{ID: 1}, &settings.Share{ID: 2, ControlSocket: absent})
	p.Version = "1.2.3"
	for i, want := range []string{"1 waiting, 2 unknown", "2 waiting"} {
		ws := &waitingShare{share: p.shares[i]}
		ws.setWaitReason(errors.New("no interface"))
		st, err := p.newDispatcher(ws.share, ws).status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		var shares []string
		for _, s := range st.Shares {
			shares = append(shares, fmt.Sprint(s.Share.ID, " ", s.State))
		}
		if got := strings.Join(shares, ", "); got != want || st.Version != p.Version {
			t.Errorf("socket of share %d: version %q, shares %q, want %q", ws.share.id, st.Version, got, want)
		}
	}
}
