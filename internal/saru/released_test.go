package saru

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"saru/internal/daemon/control"
	"saru/internal/daemon/eventlog"
	"saru/internal/daemon/gossip"
	"saru/internal/daemon/metrics"
	"saru/internal/interdaemon/ownership"
	"saru/internal/saru/api"
	"saru/internal/saru/fitness/handshake"
	"saru/internal/saru/host"
	"saru/internal/saru/lease/addrlist"
	"saru/internal/saru/lease/transport"
	"saru/internal/saru/settings"
	"saru/internal/saru/verdict"
	"saru/membership"
	"saru/test/lib/released"
)

func TestReleasedFields(t *testing.T) {
	var all []string
	for name, v := range map[string]any{
		"status": api.Status{}, "event": eventlog.Event{}, "explain": api.FlowExplanation{}, "buckets": api.BucketTable{}, "weight": api.SetWeightRequest{}, "ownership": ownership.Report{},
		"cluster": api.ClusterStatus{}, "move": api.MoveRequest{}, "director's event": api.Event{},
		"forget": api.ForgetRequest{}, "reload": control.ReloadResult{}, "director's report": verdict.Report{}, "director's addresses": addrlist.Report{},
		"file": control.LoadedFile{}, "clients": handshake.Summary{},
	} {
		all = append(all, released.JSONFields(t, name, v)...)
	}
	for _, code := range []eventlog.Code{
		eventlog.CodeUnreachable, eventlog.CodeStopped, eventlog.CodeDrained, eventlog.CodeCannotServe, eventlog.CodeDegraded, eventlog.CodeLeftOut,
		eventlog.CodeTakesPart, eventlog.CodePinned, eventlog.CodeWeight, eventlog.CodeStarted, eventlog.CodeOwnShare,
	} {
		all = append(all, "event.code = "+string(code))
	}
	released.CheckOffered(t, "fields", all)
}

func TestReleasedMetrics(t *testing.T) {
	var st api.Status
	released.FillFields(&st)
	released.CheckOffered(t, "metrics", released.Metrics(t, metrics.Handler("saru", func(s *metrics.Sink) error {
		st.Scrape(s)
		return nil
	})))
}

func TestReleasedRoutes(t *testing.T) {
	f := settings.DefaultFile()
	cfg, err := f.Validate()
	if err != nil {
		t.Fatal(err)
	}
	p := newProcess(cfg, testOptions())
	dispatcher := p.newDispatcher(p.shares[0], newRunningShare(p.shares[0]))
	h := dispatcher.handler()
	released.CheckRoutes(t, "routes", h)

	// Without a share in mode routed, /fit says so. By the answer to GET /reload, 'saru push'
	// knows that the daemon has POST /reload.
	fit, reload := httptest.NewRecorder(), httptest.NewRecorder()
	dispatcher.metricsHandler().ServeHTTP(fit, httptest.NewRequest(http.MethodGet, "/fit", nil))
	if fit.Code != http.StatusNotFound || !strings.Contains(fit.Body.String(), "routed") {
		t.Errorf("GET /fit: %d %s", fit.Code, fit.Body)
	}
	h.ServeHTTP(reload, httptest.NewRequest(http.MethodGet, "/reload", nil))
	if reload.Code != http.StatusMethodNotAllowed || reload.Header().Get("Allow") != http.MethodPost {
		t.Errorf("GET /reload: %d %v", reload.Code, reload.Header())
	}

	// The list cannot have these routes, because a wrong method reaches another handler.
	for path, method := range map[string]string{"/clients": http.MethodGet, "/file": http.MethodGet, "/syncd-stop": http.MethodPost} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(method, path, nil))
		if w.Code != http.StatusOK {
			t.Errorf("%s %s: %d %s", method, path, w.Code, w.Body)
		}
	}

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
	for _, l := range []api.HealthLevel{api.Healthy, api.Degraded, api.ClientsUnserved, api.HealthUnknown} {
		all = append(all, fmt.Sprintf("%d %s", l, l))
	}
	released.CheckOffered(t, "levels", all)
}

// A released saru with two shares has crashed, and its changes to the machine must be undone.
// The state files that it left beside the control socket are found and merged into one, which
// has all their addresses and sysctls.
func TestReleasedState(t *testing.T) {
	released.ForEach(t, func(t *testing.T, r released.Release) {
		dir := t.TempDir()
		if err := os.CopyFS(dir, os.DirFS(filepath.Join("testdata/released", r.Version, "run"))); err != nil {
			t.Fatal(err)
		}
		want, _ := recordedChanges(t, dir)
		var machine host.Machine
		err := machine.OpenStateFiles(slog.New(slog.DiscardHandler), filepath.Join(dir, "saru.sock"))
		changes := machine.LANChanges
		if err != nil || len(changes.Damaged) > 0 || changes.SaveError() != nil {
			t.Fatalf("%v, %+v", err, changes)
		}
		got, files := recordedChanges(t, dir)
		if files != 1 || len(want) == 0 || !slices.Equal(got, want) {
			t.Errorf("%d files have %q, want one with %q", files, got, want)
		}
	})
}

// recordedChanges returns the addresses and the original settings in a folder's state files.
func recordedChanges(t *testing.T, dir string) (all []string, files int) {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(dir, "*")) // The pattern is well-formed.
	for _, path := range paths {
		var state struct {
			Sysctls map[string]struct{ Old string }
			Local   []string
		}
		text, err := os.ReadFile(path)
		if err = errors.Join(err, json.Unmarshal(text, &state)); err != nil {
			t.Fatal(err)
		}
		for name, change := range state.Sysctls {
			all = append(all, name+" was "+change.Old)
		}
		all = append(all, state.Local...)
	}
	slices.Sort(all)
	return slices.Compact(all), len(paths)
}

// The capture has datagrams from the release's simulation of directors, one for each type, state, flag and field.
func TestReleasedMessages(t *testing.T) {
	var all []string
	for i, plain := range released.OpenDatagrams(t, released.Newest.Version+"/messages", transport.HeartbeatKeyPurpose) {
		m, err := membership.Decode(plain)
		if err != nil {
			t.Fatalf("datagram %d: %v", i+1, err)
		}
		all = append(all, released.FieldValues(fmt.Sprintf("%02d %T", i+1, m), m)...)
	}
	released.CheckOffered(t, released.Newest.Version+"/contents", all)
}

// A director of 0.6.0 sends this datagram when it was restored from a snapshot, or when the watchdog aborts it.
func TestReleasedFinalDatagramIsNoMessage(t *testing.T) {
	plain := released.OpenDatagrams(t, released.Newest.Version+"/final", transport.HeartbeatKeyPurpose)[0]
	if _, err := membership.Decode(plain); !errors.Is(err, membership.ErrTruncated) {
		t.Errorf("got %v, want %v", err, membership.ErrTruncated)
	}
}

func TestReleasedGossip(t *testing.T) {
	from, to := netip.MustParseAddrPort("10.9.0.2:7946"), netip.MustParseAddrPort("10.9.0.3:7946")
	rs := newRunningShare(newTestProcess(&settings.Share{ClusterName: "web", NodeName: "d2", BindAddr: to, Keys: released.Keyring(t), Lease: time.Second}).shares[0])
	released.CheckAnswersPing(t, released.Newest.Version+"/ping", from, to, func() (io.Closer, error) {
		return gossip.Open(slog.New(slog.DiscardHandler), rs.gossipConfig(), nil)
	})
}
