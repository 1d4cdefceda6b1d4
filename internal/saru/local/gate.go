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
	// syncedPollInterval is the time between two polls once syncd is synced. It is longer,
	// because a poll costs each daemon more processor time than a heartbeat.
	syncedPollInterval = time.Second
	// coldStartSyncWait is how long a starting director waits for syncd to read the kernel's
	// connection table, even if no other director serves.
	coldStartSyncWait = 2 * time.Second
	// syncdSilenceTimeout is how long syncd must stay silent to count as gone. It is longer
	// than syncd takes to restart.
	syncdSilenceTimeout = 5 * time.Second
)

// A SyncdMonitor is the task that polls the local syncd. It keeps this director from joining
// the cluster until syncd has copied the other directors' connections.
type SyncdMonitor struct {
	log      *slog.Logger
	events   *eventlog.Log
	setFault func(context.Context, fault.Fault)
	client   *control.Client
	// maxWaitForSyncd is how long the director waits for a syncd that does not answer.
	maxWaitForSyncd time.Duration
	ready           chan struct{}
	statusText      atomic.Pointer[string]

	// Only Run uses these fields.
	lastAnswerAt time.Time
	isSyncdGone  bool
}

// syncdState is the result of one poll.
type syncdState struct {
	joinRule fault.JoinRule
	// statusText is the text for 'saru status'.
	statusText string
	// degradedReason is syncd's own fault, or "".
	degradedReason string
}

// NewSyncdMonitor returns a SyncdMonitor that reports to setFault after each poll. If no syncd
// answers, the director may serve after maxWaitForSyncd.
func NewSyncdMonitor(log *slog.Logger, events *eventlog.Log, socket string, joinDelay time.Duration, setFault func(context.Context, fault.Fault)) *SyncdMonitor {
	return &SyncdMonitor{log: log, events: events, setFault: setFault, client: control.NewClient(socket), maxWaitForSyncd: joinDelay, ready: make(chan struct{})}
}

// Ready is closed when polling starts.
func (g *SyncdMonitor) Ready() <-chan struct{} { return g.ready }

func (g *SyncdMonitor) String() string { return "state gate" }

// Status describes syncd's state to the operator. It returns "" before the first poll.
func (g *SyncdMonitor) Status() string {
	if text := g.statusText.Load(); text != nil {
		return *text
	}
	return ""
}

// Run polls until ctx ends.
func (g *SyncdMonitor) Run(ctx context.Context) error {
	close(g.ready)
	var previous syncdState
	for start := time.Now(); ; {
		state, err := g.poll(ctx, time.Since(start))
		// This process has run out of a resource, which shows nothing about syncd. So keep
		// syncd's last state.
		if limit.IsResourceExhausted(err) {
			if !task.Pause(ctx, unsyncedPollInterval) {
				return nil
			}
			continue
		}
		if g.updateIsSyncdGone(time.Now(), err) {
			state.statusText = api.SyncdGoneMessage
		}
		g.publishState(ctx, previous, state)
		previous = state
		interval := unsyncedPollInterval
		if state.joinRule == fault.JoinAlways {
			interval = syncedPollInterval
		}
		if !task.AwaitNextPeriod(ctx, interval) {
			return nil
		}
	}
}

// publishState publishes the result of a poll. It reports fault.SourceSyncdState even if
// nothing has changed, because the engine decides on joining at that moment.
func (g *SyncdMonitor) publishState(ctx context.Context, previous, state syncdState) {
	g.statusText.Store(&state.statusText)
	if state.degradedReason != previous.degradedReason {
		health := fault.Fault{Source: fault.SourceSyncdHealth, Effect: fault.EffectDegrade, DegradeKind: fault.DegradeIfPersistent}
		if state.degradedReason != "" {
			health.Message = "syncd: " + state.degradedReason
		}
		g.setFault(ctx, health)
	}
	f := fault.Fault{Source: fault.SourceSyncdState, Effect: fault.EffectWarn, JoinRule: state.joinRule, IsHiddenFromStatus: true}
	if state.joinRule != fault.JoinAlways || g.isSyncdGone {
		f.Message = state.statusText
	}
	g.setFault(ctx, f)
}

// updateIsSyncdGone reports whether a syncd that answered before has stopped answering, and logs
// changes. err is the result of the last poll.
func (g *SyncdMonitor) updateIsSyncdGone(now time.Time, err error) bool {
	if err == nil {
		g.lastAnswerAt = now
	}
	gone := !g.lastAnswerAt.IsZero() && now.Sub(g.lastAnswerAt) > syncdSilenceTimeout
	switch {
	case gone && !g.isSyncdGone:
		g.log.Warn(api.SyncdGoneMessage, "err", err)
		g.events.Note(eventlog.KindSyncd, "%s", api.SyncdGoneMessage)
	case !gone && g.isSyncdGone:
		g.log.Info("syncd answers again")
		g.events.Note(eventlog.KindSyncd, "syncd answers again")
	}
	g.isSyncdGone = gone
	return gone
}

// poll asks syncd for its state. The state is valid even with an error.
func (g *SyncdMonitor) poll(ctx context.Context, uptime time.Duration) (state syncdState, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var answer struct {
		Synced   bool   `json:"synced"`
		Degraded string `json:"degraded"`
	}
	if err := g.client.Get(ctx, "/status", &answer); err != nil {
		state.statusText = "no syncd answers"
		if uptime < g.maxWaitForSyncd {
			state.joinRule = fault.JoinIfAlone
		}
		return state, err
	}
	state.degradedReason = answer.Degraded
	switch {
	case !answer.Synced:
		state.joinRule, state.statusText = fault.JoinIfAlone, "syncd is not synced yet"+api.ReasonSuffix(answer.Degraded)
		if uptime < coldStartSyncWait {
			state.joinRule = fault.JoinNever
		}
	case answer.Degraded != "":
		state.statusText = "synced, and degraded: " + answer.Degraded
	default:
		state.statusText = "synced"
	}
	return state, nil
}
