package console

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"saru/internal/metrics"
	saru "saru/internal/saru/api"
	syncd "saru/internal/syncd/api"
	"saru/test/released"
)

const monitoring = "../../packaging/monitoring/"

var (
	metricName = regexp.MustCompile(`\b(?:saru|syncd|checkd)_\w+`)
	selector   = regexp.MustCompile(`(` + metricName.String() + `)(?:\{(.*?)\})?`)
	labelUse   = regexp.MustCompile(`by \((.*?)\)|\$labels\.(\w+)|\{\{(\w+)\}\}`)
)

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func succeeds(t *testing.T, stdin string, argv ...string) string {
	t.Helper()
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stdin = strings.NewReader(stdin)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Errorf("%v: %v\n%s", argv, err, out)
	}
	return string(out)
}

type query struct{ Expr, LegendFormat string }

func dashboardQueries(t *testing.T) (all []query) {
	var dashboard struct{ Panels []struct{ Targets []query } }
	if err := json.Unmarshal([]byte(read(t, monitoring+"dashboard.json")), &dashboard); err != nil {
		t.Fatal(err)
	}
	for _, p := range dashboard.Panels {
		all = append(all, p.Targets...)
	}
	return all
}

// Every metric in the reference's table of what to watch has an alert or a panel.
func TestDocumentedMetricsAreWatched(t *testing.T) {
	_, table, _ := strings.Cut(read(t, "../../docs/reference.md"), "| metric | when to look |")
	if table, _, _ = strings.Cut(table, "\n\n"); table == "" {
		t.Fatal("the reference has no such table")
	}
	watched := metricName.FindAllString(read(t, monitoring+"alerts.yml")+fmt.Sprint(dashboardQueries(t)), -1)
	for _, name := range metricName.FindAllString(table, -1) {
		if !slices.Contains(watched, name) {
			t.Errorf("%s is in no alert and no panel of packaging/monitoring", name)
		}
	}
}

// allSeries returns the series of the guest's daemons, and those that need other settings.
func allSeries(t *testing.T) []string {
	all := strings.Split(read(t, filepath.Join(outDir(t), "metrics")), "\n")
	for prefix, st := range map[string]interface{ Scrape(*metrics.Sink) }{"saru": &saru.Status{}, "syncd": &syncd.Status{}} {
		released.FillFields(st)
		all = append(all, released.Metrics(t, metrics.Handler(prefix, func(s *metrics.Sink) error { st.Scrape(s); return nil }))...)
	}
	return all
}

// Alerts and panels use only metrics, labels and label values that exist.
func TestWatchedMetricsExist(t *testing.T) {
	series := map[string]string{}
	for _, line := range allSeries(t) {
		series[metricName.FindString(line)] += line
	}
	uses := strings.Split(read(t, monitoring+"alerts.yml"), "- alert:")
	for _, q := range dashboardQueries(t) {
		uses = append(uses, q.Expr+" "+q.LegendFormat)
	}
	for _, use := range uses {
		have := `job= job!="witness" instance= rank= cluster="$cluster"` // from prometheus.yml
		need := func(list, suffix string) {
			for label := range strings.SplitSeq(list, ", ") {
				if !strings.Contains(have, label+suffix) {
					t.Errorf("no series has %s: %s", label, use)
				}
			}
		}
		for _, m := range selector.FindAllStringSubmatch(use, -1) {
			if have += series[m[1]]; series[m[1]] == "" {
				t.Errorf("no daemon has %s", m[1])
			}
			need(m[2], "")
		}
		for _, m := range labelUse.FindAllStringSubmatch(use, -1) {
			need(m[1]+m[2]+m[3], "=")
		}
	}
}

func TestPromtool(t *testing.T) {
	succeeds(t, read(t, filepath.Join(outDir(t), "metrics")), "promtool", "check", "metrics")
	succeeds(t, "", "promtool", "check", "config", monitoring+"prometheus.yml")
	succeeds(t, "", "promtool", "test", "rules", "testdata/alerts_test.yml")
	rules := "groups:\n- name: dashboard\n  rules:\n"
	for i, q := range dashboardQueries(t) {
		rules += fmt.Sprintf("  - {record: query%d, expr: %q}\n", i, strings.ReplaceAll(q.Expr, "$__rate_interval", "1m"))
	}
	succeeds(t, rules, "promtool", "check", "rules", "/dev/stdin")
}

func TestIcingaReadsTheExample(t *testing.T) {
	path := filepath.Join(outDir(t), "icinga2.conf")
	host := `object Host "d1" { check_command = "saru"; vars.saru = true }`
	if err := os.WriteFile(path, []byte(read(t, monitoring+"icinga2.conf")+host), 0o644); err != nil {
		t.Fatal(err)
	}
	out := succeeds(t, "", "icinga2", "daemon", "--validate", "--config", path, "-DRunAsUser=root", "-DRunAsGroup=root", "-DCacheDir="+t.TempDir())
	if !strings.Contains(out, "Instantiated 1 Service") {
		t.Errorf("the host has no service:\n%s", out)
	}
}
