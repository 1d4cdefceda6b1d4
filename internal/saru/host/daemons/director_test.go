package daemons

import (
	"context"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	checkdapi "saru/internal/checkd/api"
	"saru/internal/daemon/eventlog"
	"saru/internal/saru/fault"
)

var (
	syncedAlone   = &syncdStatus{Synced: true}
	healthyCheckd = &checkdapi.Summary{ConfigDigest: "abc", OwnsAllServices: true}
)

// A director has both monitors, their table of faults and a simulated clock.
type director struct {
	t                 *testing.T
	config            Config
	now               time.Time
	table             fault.Table
	otherDirectors    int
	givers            []string
	unguardedServices int
	syncd             *SyncdMonitor
	checkd            *CheckdMonitor
}

func newDirector(t *testing.T) *director {
	d, dir := &director{t: t, now: time.Unix(1e9, 0)}, t.TempDir()
	d.config = Config{
		Log: slog.New(slog.DiscardHandler), Events: new(eventlog.Log), SetFault: func(_ context.Context, f fault.Fault) { d.table.Set(d.now, f) },
		Socket: filepath.Join(dir, "d.sock"), MarkerPrefix: filepath.Join(dir, "saru.sock"), IPVSAddrs: func() []netip.Prefix { return []netip.Prefix{netip.MustParsePrefix("10.9.0.100/32")} },
	}
	d.config.CountUnguardedServices = func() int { return d.unguardedServices }
	d.restartSaru()
	return d
}

func (d *director) restartSaru() {
	d.table = fault.Table{}
	d.syncd = NewSyncdMonitor(d.config, time.Minute, func(context.Context) OtherDirectors { return OtherDirectors{Count: d.otherDirectors, Givers: d.givers} })
	d.checkd = NewCheckdMonitor(d.config, func() bool { return !d.syncd.IsMirrorBroken() })
}

// pass lets time pass, in which the daemons give these answers. nil stands for no answer.
func (d *director) pass(duration time.Duration, st *syncdStatus, s *checkdapi.Summary) {
	for range duration / pollInterval {
		d.now = d.now.Add(pollInterval)
		d.syncd.handlePoll(d.t.Context(), d.now, d.now, time.Hour, st)
		d.checkd.handlePoll(d.t.Context(), d.now, d.now, s)
		d.table.Tick(d.now)
	}
}

func (d *director) isDegraded() bool {
	fit := d.table.Fitness()
	return fit.IsDegraded || fit.HasOutage
}

// assertFaults asserts that the operator sees one fault for each text, in this order.
func (d *director) assertFaults(when string, want ...string) {
	d.t.Helper()
	var got []string
	for _, f := range d.table.All() {
		if !f.IsHiddenFromStatus {
			got = append(got, f.Impact+": "+f.Text())
		}
	}
	if !slices.EqualFunc(got, want, strings.Contains) {
		d.t.Errorf("%s: the faults are %q, want %q", when, got, want)
	}
}
