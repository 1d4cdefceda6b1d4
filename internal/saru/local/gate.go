package local

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"saru/internal/control"
	"saru/internal/eventlog"
	"saru/internal/limit"
	"saru/internal/saru/api"
	"saru/internal/saru/fault"
	"saru/internal/task"
)

const (
	// unsyncedPollInterval is the time between two polls while the director waits for syncd.
	unsyncedPollInterval = 200 * time.Millisecond
	// syncedPollInterval applies afterwards. A poll costs each daemon more than a heartbeat.
	syncedPollInterval = time.Second
	// coldStartWait is how long syncd may take to read the kernel's table while no director
	// serves.
	coldStartWait = 2 * time.Second
	// syncdGoneAfter is longer than a syncd takes to restart.
	syncdGoneAfter = 5 * time.Second
)

// A SyncdGate polls the local syncd, and keeps this director from joining until it has the
// cluster's connections. It is a task.
type SyncdGate struct {
	log      *slog.Logger
	events   *eventlog.Log
	setFault func(context.Context, fault.Fault)
	client   *control.Client
	// joinDelay is how long the director waits for a syncd that does not answer.
	joinDelay time.Duration
	ready     chan struct{}
	status    atomic.Pointer[string]

	// Only Run uses these fields.
	lastAnswerAt time.Time
	isGone       bool
}

// syncdState is the result of one poll.
type syncdState struct {
	join fault.JoinRule
	// status is the text for 'saru status'.
	status string
	// degradedReason is syncd's own fault, or "".
	degradedReason string
}

// NewSyncdGate returns a SyncdGate that reports to setFault after each poll. If no syncd
// answers, the director may serve after joinDelay.
func NewSyncdGate(log *slog.Logger, events *eventlog.Log, socket string, joinDelay time.Duration, setFault func(context.Context, fault.Fault)) *SyncdGate {
	return &SyncdGate{log: log, events: events, setFault: setFault, client: control.NewClient(socket), joinDelay: joinDelay, ready: make(chan struct{})}
}

// Ready is closed when polling starts.
func (g *SyncdGate) Ready() <-chan struct{} { return g.ready }

func (g *SyncdGate) String() string { return "state gate" }

// Status describes syncd's state to the operator. It returns "" before the first poll.
func (g *SyncdGate) Status() string {
	if text := g.status.Load(); text != nil {
		return *text
	}
	return ""
}

// Run polls until ctx ends.
func (g *SyncdGate) Run(ctx context.Context) error {
	close(g.ready)
	var previous syncdState
	for start := time.Now(); ; {
		state, err := g.poll(ctx, time.Since(start))
		if limit.IsResourceExhausted(err) { // The error is this process's, so syncd's last answer holds.
			if !task.Pause(ctx, unsyncedPollInterval) {
				return nil
			}
			continue
		}
		if g.updateGone(time.Now(), err) {
			state.status = api.SyncdGone
		}
		g.report(ctx, previous, state)
		previous = state
		interval := unsyncedPollInterval
		if state.join == fault.JoinAlways {
			interval = syncedPollInterval
		}
		if !task.AwaitNextPeriod(ctx, interval) {
			return nil
		}
	}
}

// report publishes the result of a poll. It reports fault.SyncdState even if nothing has
// changed, because the engine decides on joining at that moment.
func (g *SyncdGate) report(ctx context.Context, previous, state syncdState) {
	g.status.Store(&state.status)
	if state.degradedReason != previous.degradedReason {
		health := fault.Fault{Source: fault.SyncdHealth, Effect: fault.Degrade, Kind: fault.Transient}
		if state.degradedReason != "" {
			health.Message = "syncd: " + state.degradedReason
		}
		g.setFault(ctx, health)
	}
	f := fault.Fault{Source: fault.SyncdState, Effect: fault.Warn, Join: state.join, Unlisted: true}
	if state.join != fault.JoinAlways || g.isGone {
		f.Message = state.status
	}
	g.setFault(ctx, f)
}

// updateGone reports whether a syncd that answered before has stopped answering, and logs
// changes. err is the result of the last poll.
func (g *SyncdGate) updateGone(now time.Time, err error) bool {
	if err == nil {
		g.lastAnswerAt = now
	}
	gone := !g.lastAnswerAt.IsZero() && now.Sub(g.lastAnswerAt) > syncdGoneAfter
	switch {
	case gone && !g.isGone:
		g.log.Warn(api.SyncdGone, "err", err)
		g.events.Note(eventlog.KindSyncd, "%s", api.SyncdGone)
	case !gone && g.isGone:
		g.log.Info("syncd answers again")
		g.events.Note(eventlog.KindSyncd, "syncd answers again")
	}
	g.isGone = gone
	return gone
}

// poll asks syncd for its state. The state is valid even with an error.
func (g *SyncdGate) poll(ctx context.Context, uptime time.Duration) (state syncdState, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var answer struct {
		Synced   bool   `json:"synced"`
		Degraded string `json:"degraded"`
	}
	if err := g.client.Get(ctx, "/status", &answer); err != nil {
		state.status = "no syncd answers"
		if uptime < g.joinDelay {
			state.join = fault.JoinIfAlone
		}
		return state, err
	}
	state.degradedReason = answer.Degraded
	switch {
	case !answer.Synced:
		state.join, state.status = fault.JoinIfAlone, "syncd is not synced yet"+api.Because(answer.Degraded)
		if uptime < coldStartWait {
			state.join = fault.JoinNever
		}
	case answer.Degraded != "":
		state.status = "synced, and degraded: " + answer.Degraded
	default:
		state.status = "synced"
	}
	return state, nil
}
