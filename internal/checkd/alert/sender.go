package alert

import (
	"context"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"saru/health"
	"saru/internal/checkd/cluster/core"
	"saru/internal/checkd/settings"
	"saru/internal/task"
)

const (
	maxDeliveries = 16 // at once
	deliveryTime  = 30 * time.Second
	stopTime      = 3 * time.Second       // for the alerts on "stop"
	gatherTime    = 50 * time.Millisecond // between two looks at the table
)

// A Cluster has the table and the notes. *cluster.Node is one.
type Cluster interface {
	Notes
	Ready() <-chan struct{}
	Table() health.Table
	CheckStatus(health.TargetCheckID) core.CheckStatus
	CheckingProblem() string
}

// Stats count mails and runs of programs.
type Stats struct {
	Sent   uint64 `json:"sent"`
	Failed uint64 `json:"failed"`
}

// A Sender sends the alerts. It is a task, and only Run blocks.
type Sender struct {
	log            *slog.Logger
	cluster        Cluster
	host, sendmail string
	settings       atomic.Pointer[settings.Settings]
	wake, places   chan struct{}
	sent, failed   atomic.Uint64
	loads          atomic.Uint64 // loads counts the calls of Configure.
	announcing     atomic.Bool   // a start or a reload

	mu       sync.Mutex
	schedule schedule
}

// New returns a Sender without rules.
func New(log *slog.Logger, c Cluster) *Sender {
	host, _ := os.Hostname() // only a label
	return &Sender{
		log: log, cluster: c, host: host, sendmail: "/usr/sbin/sendmail", schedule: schedule{notes: c},
		wake: make(chan struct{}, 1), places: make(chan struct{}, maxDeliveries),
	}
}

// Configure sets the rules. The first call is the event "start", and each later one "reload".
func (s *Sender) Configure(set *settings.Settings) {
	s.settings.Store(new(*set))
	s.loads.Add(1)
	s.Wake()
}

// Update follows a change of the real servers that is not a reload.
func (s *Sender) Update(set *settings.Settings) {
	s.settings.Store(new(*set))
	s.Wake()
}

// Wake says that the table has changed.
func (s *Sender) Wake() {
	task.Wake(s.wake)
}

// Stats returns the counters.
func (s *Sender) Stats() Stats { return Stats{s.sent.Load(), s.failed.Load()} }

func (s *Sender) String() string { return "alerts" }

// Ready is closed when the cluster is ready.
func (s *Sender) Ready() <-chan struct{} { return s.cluster.Ready() }

// Run sends alerts until ctx ends, and then those on "stop".
func (s *Sender) Run(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-s.Ready():
	}
	var deliveries sync.WaitGroup
	var configured *settings.Settings
	var announced uint64
	event := settings.OnStart
	for ok := true; ok; ok = task.Pause(ctx, gatherTime) {
		loads, set := s.loads.Load(), s.settings.Load()
		for l, batch := range s.plan(set, set != configured) {
			deliveries.Go(func() { s.work(ctx, l, batch) })
		}
		if configured = set; loads != announced && s.announcing.CompareAndSwap(false, true) {
			alerts := s.alertsOn(event)
			announced, event = loads, settings.OnReload
			deliveries.Go(func() { s.announce(ctx, alerts) })
		}
		select {
		case <-ctx.Done():
		case <-s.wake:
		case <-time.After(time.Second):
		}
	}
	deliveries.Wait()
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTime)
	defer cancel()
	s.announce(last, s.alertsOn(settings.OnStop))
	return nil
}

func (s *Sender) plan(set *settings.Settings, isNew bool) map[*lane][]alert {
	s.mu.Lock()
	defer s.mu.Unlock()
	if isNew {
		s.schedule.configure(set)
	}
	if len(s.schedule.all) == 0 {
		return nil
	}
	s.schedule.observe(s.cluster.Table(), time.Now())
	s.schedule.observeTrouble(s.cluster.CheckingProblem(), time.Now())
	return s.schedule.due(time.Now())
}

func (s *Sender) alertsOn(event string) (alerts []alert) {
	for _, r := range s.schedule.all {
		if r.wants(event) {
			alerts = append(alerts, alert{rule: r, on: event, subject: subject{since: time.Now()}})
		}
	}
	return alerts
}

// announce tries each alert on this daemon itself once.
func (s *Sender) announce(ctx context.Context, alerts []alert) {
	var all sync.WaitGroup
	for one := range slices.Chunk(alerts, 1) {
		all.Go(func() { s.deliver(ctx, one) })
	}
	all.Wait()
	s.announcing.Store(false)
}

// work delivers a batch as one mail, or by one run of the program for each alert.
func (s *Sender) work(ctx context.Context, l *lane, batch []alert) {
	size, pause := 1, time.Duration(0)
	if batch[0].Command == nil {
		size, pause = len(batch), mailPause
	}
	for part := range slices.Chunk(batch, size) {
		if part[0].isRetry() { // the cluster knows these alerts as sent
			s.deliver(ctx, part)
			continue
		}
		// A hook gets one attempt, since it shares its lane with all others.
		if !s.deliver(ctx, part) && !part[0].isHook() {
			pause = retryAfter
			break
		}
		s.mu.Lock()
		for i := range part {
			s.schedule.sent(&part[i], time.Now())
		}
		s.mu.Unlock()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	l.busy, l.resume = false, time.Now().Add(pause)
	s.Wake()
}

// deliver sends alerts of one rule. It reports false if they should be tried again.
func (s *Sender) deliver(ctx context.Context, alerts []alert) (done bool) {
	// A rule for recoveries alone must still note the outages, and the other way round.
	if alerts = slices.DeleteFunc(slices.Clone(alerts), func(a alert) bool { return !a.wants(a.on) }); len(alerts) == 0 {
		return true
	}
	s.places <- struct{}{}
	defer func() { <-s.places }()
	if ctx.Err() != nil {
		return false
	}
	for i := range alerts {
		alerts[i].cause = s.causeOf(&alerts[i])
	}
	var err error
	if alerts[0].Command != nil {
		done, err = s.run(ctx, &alerts[0])
	} else {
		done, err = s.mail(ctx, alerts)
	}
	if err != nil {
		s.failed.Add(1)
		s.log.Warn("alert failed", "alert", headline(alerts), "err", err)
		return done
	}
	s.sent.Add(1)
	s.log.Info("alert sent", "alert", headline(alerts))
	return true
}

func (s *Sender) causeOf(a *alert) string {
	for _, p := range a.probes {
		if st := s.cluster.CheckStatus(p.ID); st.Status == health.Down {
			return p.Check.Name + ": " + st.Cause
		}
	}
	return ""
}
