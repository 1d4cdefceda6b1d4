package director

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"saru/internal/director/admin"
	"saru/internal/director/journal"
	"saru/internal/director/settings"
	"saru/internal/director/transport"
	"saru/internal/director/view"
	"saru/internal/metrics"
	"saru/internal/ownership"
	"saru/internal/released"
	"saru/internal/seal"
	"saru/membership"
)

func TestReleasedFields(t *testing.T) {
	var all []string
	for name, v := range map[string]any{
		"status": view.Status{}, "event": journal.Event{}, "explain": view.Explanation{}, "buckets": view.Buckets{}, "weight": view.Weight{}, "ownership": ownership.Told{},
		"cluster": view.Cluster{}, "move": view.Move{}, "director's event": admin.Event{},
	} {
		all = append(all, released.Fields(t, name, v)...)
	}
	released.Keep(t, "fields", all)
}

func TestReleasedMetrics(t *testing.T) {
	var st view.Status
	released.Fill(&st)
	released.Keep(t, "metrics", released.Metrics(t, metrics.Handler("saru", func(s *metrics.Sink) error {
		st.Scrape(s)
		return nil
	})))
}

func TestReleasedRoutes(t *testing.T) {
	f := settings.DefaultFile()
	s, err := f.Settings()
	if err != nil {
		t.Fatal(err)
	}
	h := (&daemon{settings: s}).handler()
	released.Routes(t, "routes", h)

	// These two do not refuse a wrong method, but they refuse a bad body before they act.
	for _, path := range []string{"/move", "/directors/d2/drain"} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(http.MethodPost, path, strings.NewReader(strings.Repeat("x", 1<<20))))
		if w.Code != http.StatusBadRequest {
			t.Errorf("POST %s with a bad body: status %d, want 400", path, w.Code)
		}
	}
}

// The levels of health are the exit statuses of "saru health" and the values of the
// metric saru_health. Their names are values in the JSON of "saru status --all".
func TestReleasedHealthLevels(t *testing.T) {
	var all []string
	for _, l := range []view.Level{view.Healthy, view.Degraded, view.Unserved, view.Unknown} {
		all = append(all, fmt.Sprintf("%d %s", l, l))
	}
	released.Keep(t, "levels", all)
}

// What a saru of commit 78f6e5f with two shares had changed on the machine when it
// crashed is undone: its files, which are as that version's lan package wrote them
// beside the control socket, are found and become one.
func TestReleasedState(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("testdata/released/run")); err != nil {
		t.Fatal(err)
	}
	changes, err := openChanges(filepath.Join(dir, "saru.sock"))
	if err != nil || len(changes.Damaged) > 0 || changes.Unnoted() != nil {
		t.Fatalf("%v, %+v", err, changes)
	}
	files, err := os.ReadDir(dir)
	if err != nil || len(files) != 1 {
		t.Fatalf("%v, %v; want one file", files, err)
	}
	text, err := os.ReadFile(filepath.Join(dir, files[0].Name()))
	if err != nil {
		t.Fatal(err)
	}
	for _, what := range []string{"10.9.0.100/32", "192.168.6.1/32", "10.9.7.0/24", "eth0/rp_filter", "eth1/arp_ignore", "eth2/arp_announce"} {
		if !strings.Contains(string(text), what) {
			t.Errorf("%s is forgotten: %s", what, text)
		}
	}
}

// A heartbeat of commit 78f6e5f, sealed by that version by a key of the bytes 0 to 31, opens.
func TestReleasedHeartbeat(t *testing.T) {
	keys, err := seal.ParseKeyring([]byte("AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="))
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range released.Datagrams(t, "heartbeats") {
		plain, _, _, err := seal.NewOpener(keys, transport.Purpose).Open(nil, d)
		if err != nil {
			t.Fatal(err)
		}
		m, err := membership.Decode(plain)
		if h, is := m.(*membership.Heartbeat); err != nil || !is || h.Name != "d1" || h.State != membership.Ready || !h.Open.Has(7) {
			t.Errorf("%x is taken for %+v, %v", plain, m, err)
		}
	}
}
