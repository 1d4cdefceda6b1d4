package local

import (
	"context"
	"log/slog"
	"time"

	"saru/internal/control"
	"saru/internal/eventlog"
	"saru/internal/limit"
	"saru/internal/saru/api"
	"saru/internal/task"
)

const (
	askSyncdEvery = 200 * time.Millisecond
	// askSyncedEvery is for a syncd that holds all: the question costs both
	// more than a heartbeat.
	askSyncedEvery = time.Second
	// coldWait is how long a syncd may take to read its kernel when nobody
	// serves.
	coldWait = 2 * time.Second
	// syncdGoneAfter is longer than a syncd takes to restart.
	syncdGoneAfter = 5 * time.Second
)

// A SyncdState says whether syncd allows this director to serve.
type SyncdState struct {
	Full     bool   // the director may have a share
	Cold     bool   // it may if no other director serves
	Text     string // for the status
	Degraded string // syncd's fault, or ""
}

// A SyncdGate polls the local syncd, and reports whether this node has the cluster's
// connections. It is a task.
type SyncdGate struct {
	log    *slog.Logger
	events *eventlog.Log
	report func(context.Context, SyncdState)
	client *control.Client
	delay  time.Duration
	up     chan struct{}

	heard time.Time // when syncd answered last; Run's own
	gone  bool      // Run's own, too
}

// NewSyncdGate returns a Gate that calls report after each poll. If no syncd answers, the
// director may serve after delay.
func NewSyncdGate(log *slog.Logger, j *eventlog.Log, socket string, delay time.Duration, report func(context.Context, SyncdState)) *SyncdGate {
	return &SyncdGate{log: log, events: j, report: report, client: control.NewClient(socket), delay: delay, up: make(chan struct{})}
}

// Ready is closed when syncd is asked.
func (g *SyncdGate) Ready() <-chan struct{} { return g.up }

func (g *SyncdGate) String() string { return "state gate" }

// Run asks until ctx ends.
func (g *SyncdGate) Run(ctx context.Context) error {
	close(g.up)
	for start := time.Now(); ; {
		full, cold, text, degraded, err := g.judge(ctx, time.Since(start))
		if limit.IsExhausted(err) { // syncd's last answer still holds
			if !task.Pause(ctx, askSyncdEvery) {
				return nil
			}
			continue
		}
		if g.lost(time.Now(), err) {
			text = api.SyncdGone
		}
		g.report(ctx, SyncdState{full, cold, text, degraded})
		wait := askSyncdEvery
		if full {
			wait = askSyncedEvery
		}
		if !task.NextRound(ctx, wait) {
			return nil
		}
	}
}

// lost reports whether a syncd that answered before has stopped answering, and logs
// changes. err is the result of the last request.
func (g *SyncdGate) lost(now time.Time, err error) bool {
	if err == nil {
		g.heard = now
	}
	gone := !g.heard.IsZero() && now.Sub(g.heard) > syncdGoneAfter
	switch {
	case gone && !g.gone:
		g.log.Warn(api.SyncdGone, "err", err)
		g.events.Note(eventlog.Syncd, "%s", api.SyncdGone)
	case !gone && g.gone:
		g.log.Info("syncd answers again")
		g.events.Note(eventlog.Syncd, "syncd answers again")
	}
	g.gone = gone
	return gone
}

// judge asks syncd, and returns the fields of a State. They are valid even with an
// error.
func (g *SyncdGate) judge(ctx context.Context, up time.Duration) (full, cold bool, text, degraded string, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var st struct {
		Synced   bool   `json:"synced"`
		Degraded string `json:"degraded"`
	}
	switch err := g.client.Get(ctx, "/status", &st); {
	case err != nil:
		return up >= g.delay, true, "no syncd answers", "", err
	case st.Synced && st.Degraded != "":
		return true, true, "synced, and degraded: " + st.Degraded, st.Degraded, nil
	case st.Synced:
		return true, true, "synced", "", nil
	}
	return false, up >= coldWait, "syncd is not synced yet" + api.Because(st.Degraded), st.Degraded, nil
}
