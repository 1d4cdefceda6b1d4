package api

import (
	"net/http/httptest"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"saru/internal/daemon/metrics"
	"saru/syncproto/peer"
)

// Every number in `syncd status --json` is also a Prometheus metric.
func TestEveryStatusNumberIsAMetric(t *testing.T) {
	st := Status{Defer: &DeferCounts{}, Peers: []peer.PeerStatus{{Name: "d2", DigestEqual: new(bool)}}, RecordsByOutcome: map[string]uint64{"added": 1}}
	var want []figure
	for name, part := range map[string]any{
		"": &st, "connections": &st.Connections, "kernel": &st.Kernel, "audit": &st.Audit, "ownership": &st.Ownership,
		"templates": &st.Templates, "sent": &st.Sent, "defer": st.Defer, "peers": &st.Peers[0],
	} {
		want = fillNumbers(want, name, reflect.ValueOf(part).Elem())
	}
	w := httptest.NewRecorder()
	metrics.Handler("syncd", func(s *metrics.Sink) error { st.Scrape(s); return nil }).ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
	for _, n := range want {
		// This is the sum of three kinds that are metrics.
		if n.key == "connections.owned" {
			continue
		}
		if !strings.Contains(w.Body.String(), " "+n.text+"\n") {
			t.Errorf("no metric has %s", n.key)
		}
	}
	if len(want) < 60 {
		t.Errorf("status has %d numbers, so this test shows nothing", len(want))
	}
}

// A figure is a number in Status, formatted as a metric shows it.
type figure struct{ key, text string }

// fillNumbers gives each number in v a value of its own, and appends it to out.
func fillNumbers(out []figure, name string, v reflect.Value) []figure {
	for i := range v.NumField() {
		f, value := v.Field(i), len(out)+1001
		key, _, _ := strings.Cut(v.Type().Field(i).Tag.Get("json"), ",")
		switch {
		case f.CanInt():
			f.SetInt(int64(value))
		case f.Kind() == reflect.Uint8:
			value %= 200
			f.SetUint(uint64(value))
		case f.CanUint():
			f.SetUint(uint64(value))
		case f.CanFloat():
			f.SetFloat(float64(value))
		default:
			continue
		}
		shown := float64(value)
		if strings.HasSuffix(key, "_ms") {
			shown /= 1000
		}
		out = append(out, figure{name + "." + key, strconv.FormatFloat(shown, 'g', -1, 64)})
	}
	return out
}

func TestNearlyFullMirrorGivesWarning(t *testing.T) {
	for _, c := range []struct {
		counts ConnectionCounts
		want   bool
	}{
		{ConnectionCounts{MirrorLimit: 1}, false},
		{ConnectionCounts{InMirror: 949, MirrorLimit: 1000}, false},
		{ConnectionCounts{InMirror: 950, MirrorLimit: 1000}, true},
		{ConnectionCounts{InMirror: 900, Tombstones: 50, MirrorLimit: 1000}, true},
		{ConnectionCounts{InMirror: 1 << 30, MirrorLimit: 1 << 30}, true},
	} {
		if got := c.counts.FullMirrorWarning(); (got != "") != c.want {
			t.Errorf("%+v: %q", c.counts, got)
		}
	}
}

func printed(t *testing.T, st *Status) string {
	t.Helper()
	var b strings.Builder
	must(t, st.Print(&b))
	return b.String()
}

// A line about trouble or about an optional feature is printed only if it applies.
func TestStatusPrintsOptionalLinesOnlyWhenRelevant(t *testing.T) {
	for line, set := range map[string]func(*Status){
		"shed         3 connections, and 0 records of peers not taken": func(st *Status) { st.Kernel.DroppedMirrorFull = 3 },
		"shed         0 connections, and 4 records of peers not taken": func(st *Status) { st.RecordsByOutcome = map[string]uint64{"full": 4} },
		"held back    5 records":                           func(st *Status) { st.Kernel.RecordsWithoutServer = 5 },
		"templates    2 that directors disagreed on":       func(st *Status) { st.Templates.Conflicts = 2 },
		"refreshes suppressed, others up to 42 s late; up": func(st *Status) { st.Sent.RefreshScanSeconds = 42 },
		"refreshes suppressed, 7 handshakes as buckets":    func(st *Status) { st.Sent.RefreshScanSeconds, st.Sent.HalfOpenConns = 15, 7 },
		"1 first packet held back, 0 of them until a peer": func(st *Status) { st.Defer = &DeferCounts{Held: 1, InEffect: true} },
		"9 first packets held back, 6 of them until a peer had the connection, 2 for all of 20 ms; 4 passed, 1 waiting": func(st *Status) {
			st.Defer = &DeferCounts{Held: 9, ReleasedByReceipt: 6, ReleasedByTimeout: 2, MaxDelayMS: 20, PassedWithoutHolding: 4, HeldNow: 1, InEffect: true}
		},
		"DEFER IS NOT IN EFFECT": func(st *Status) { st.Defer = &DeferCounts{} },
	} {
		var st Status
		if strings.Contains(printed(t, &st), line) {
			t.Errorf("%q is shown without a reason", line)
		}
		set(&st)
		if text := printed(t, &st); !strings.Contains(text, line) {
			t.Errorf("status lacks %q:\n%s", line, text)
		}
	}
}

func TestCrowdedKernelTableGivesWarning(t *testing.T) {
	for _, c := range []struct {
		counts ConnectionCounts
		want   bool
	}{
		{ConnectionCounts{InMirror: 8192, KernelHashBuckets: 4096}, false},
		{ConnectionCounts{InMirror: 8193, KernelHashBuckets: 4096}, true},
		{ConnectionCounts{InKernel: 8193, KernelHashBuckets: 4096}, true},
		// The number of buckets is unknown.
		{ConnectionCounts{InMirror: 8193}, false},
	} {
		if got := c.counts.CrowdedTableWarning(0); (got != "") != c.want {
			t.Errorf("%+v: %q", c.counts, got)
		}
	}
}

func TestCrowdedTableWarningUsesMaxSizeOfGrowingTable(t *testing.T) {
	counts := ConnectionCounts{InMirror: 40_000, KernelHashBuckets: 256}
	if w := counts.CrowdedTableWarning(1 << 12); !strings.Contains(w, "4096 buckets") {
		t.Errorf("a table that stops at 4,096 buckets: %q", w)
	}
	if w := counts.CrowdedTableWarning(1 << 20); w != "" {
		t.Errorf("a table that can grow enough: %q", w)
	}
}
