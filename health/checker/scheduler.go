package checker

import (
	"context"
	"slices"
	"sync"
	"time"

	"saru/health"
)

// New jobs do not wait for their first turn, which may be a minute away. They start
// one after another at this pace.
const newcomerPace = time.Millisecond

// A Scheduler runs a changing set of probes. Its methods are safe for concurrent use,
// and only Run blocks. An idle probe costs a timer, a running one a goroutine.
//
// Runs of one probe never overlap. If a turn comes during a run, the next run follows
// at once, so a hanging server fails once in each timeout.
type Scheduler struct {
	report   func(Result)
	prepare  func(*health.Check) *plan
	programs places
	machine  machine
	ready    chan struct{}
	workers  sync.WaitGroup

	mu      sync.Mutex
	ctx     context.Context // nil before Run
	waiting []Job           // These jobs get their timers in Run, so that they do not delay a start.
	entries map[health.TargetCheckID]*entry
}

// An entry exists while its probe is in the set, is requested, or runs.
type entry struct {
	Job
	plan    *plan
	timer   *time.Timer // nil unless the probe is in the set
	history history     // belongs to the worker

	due, requested, running bool
}

// NewScheduler returns a Scheduler without jobs. It calls report with every result:
// in order for one probe, concurrently for different ones. report may call the Scheduler.
func NewScheduler(report func(Result)) *Scheduler {
	s := &Scheduler{report: report, prepare: newPlan, ready: make(chan struct{}), entries: map[health.TargetCheckID]*entry{}}
	s.LimitPrograms(defaultPrograms)
	return s
}

// LimitPrograms sets how many external programs may run at once; the default is 32.
// A program's timeout begins when it gets its place.
func (s *Scheduler) LimitPrograms(n int) { s.programs.resize(n) }

// Set replaces the jobs. Those that stay keep their rhythm. A run that is under way
// when its job leaves is still reported.
func (s *Scheduler) Set(jobs []Job) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx == nil {
		s.waiting = slices.Clone(jobs)
	} else {
		s.setLocked(jobs)
	}
}

func (s *Scheduler) setLocked(jobs []Job) {
	plans := map[*health.Check]*plan{}
	wanted := make(map[health.TargetCheckID]bool, len(jobs))
	var queue time.Duration
	for _, job := range jobs {
		wanted[job.Probe.ID] = true
		e := s.entryLocked(job.Probe, plans)
		e.Job = job
		if e.timer == nil {
			first := min(queue.Truncate(batchEvery), job.wait(time.Now()))
			e.timer = time.AfterFunc(first, func() { s.turn(e) })
			queue += newcomerPace
		}
	}
	for id, e := range s.entries {
		if !wanted[id] && e.timer != nil {
			e.timer.Stop()
			e.timer, e.due = nil, false
			s.pruneLocked(e)
		}
	}
}

// RunNow runs a probe once, whether it is in the set or not. If the probe is running,
// the run follows that one. Calls that wait for the same run share its result.
func (s *Scheduler) RunNow(p *health.TargetCheck) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.entryLocked(p, map[*health.Check]*plan{})
	e.requested = true
	if s.claimLocked(e) {
		go s.work(e)
	}
}

// Run runs the probes until ctx ends. It then cancels the runs, waits for them and
// returns nil. It may be called once.
func (s *Scheduler) Run(ctx context.Context) error {
	s.machine.kernel.ReadBaseline()
	s.machine.delays.measure(time.Now())
	s.mu.Lock()
	s.ctx = ctx
	s.setLocked(s.waiting)
	s.waiting = nil
	for _, e := range s.entries {
		if s.claimLocked(e) {
			go s.work(e)
		}
	}
	s.mu.Unlock()
	close(s.ready)

	s.machine.delays.run(ctx)
	s.Set(nil)
	s.workers.Wait()
	return nil
}

// Ready is closed once Run has begun.
func (s *Scheduler) Ready() <-chan struct{} { return s.ready }

func (s *Scheduler) String() string { return "checks" }

func (s *Scheduler) entryLocked(p *health.TargetCheck, plans map[*health.Check]*plan) *entry {
	if s.entries[p.ID] == nil {
		if plans[p.Check] == nil {
			plans[p.Check] = s.prepare(p.Check)
		}
		s.entries[p.ID] = &entry{Job: Job{Probe: p}, plan: plans[p.Check], history: history{machine: &s.machine}}
	}
	return s.entries[p.ID]
}

func (s *Scheduler) pruneLocked(e *entry) {
	if e.timer == nil && !e.requested && !e.running {
		delete(s.entries, e.Probe.ID)
	}
}

// turn runs in the goroutine of the entry's timer.
func (s *Scheduler) turn(e *entry) {
	growStack(0)
	s.mu.Lock()
	if e.timer != nil && s.ctx.Err() == nil {
		e.timer.Reset(e.waitAfterRun(time.Now()))
		e.due = true
	}
	claimed := s.claimLocked(e)
	s.mu.Unlock()
	if claimed {
		s.work(e)
	}
}

// growStack makes room for a whole run while the stack has few frames to move. Otherwise
// each run's goroutine would copy a deep stack twice.
//
//go:noinline
func growStack(i int) byte {
	var room [5 << 10]byte
	return room[i]
}

func (s *Scheduler) pendingLocked(e *entry) bool {
	return (e.due || e.requested) && s.ctx != nil && s.ctx.Err() == nil
}

// claimLocked reports whether the entry needs a worker. The caller must then call work.
func (s *Scheduler) claimLocked(e *entry) bool {
	if e.running || !s.pendingLocked(e) {
		return false
	}
	e.running = true
	s.workers.Add(1)
	return true
}

func (s *Scheduler) work(e *entry) {
	defer s.workers.Done()
	s.mu.Lock()
	for s.pendingLocked(e) {
		probe, requested := e.Probe, e.requested
		e.due, e.requested = false, false
		s.mu.Unlock()
		if result := s.run(e, probe, requested); s.ctx.Err() == nil {
			s.report(result)
		}
		s.mu.Lock()
	}
	e.running = false
	s.pruneLocked(e)
	s.mu.Unlock()
}

func (s *Scheduler) run(e *entry, p *health.TargetCheck, requested bool) Result {
	if _, is := p.Check.Protocol.(*health.Program); is {
		release := s.programs.take(e.history.hung)
		defer release()
	}
	if requested { // a plain connect would contradict a peer's full check
		e.history.connects = 0
	}
	e.history.requested = requested
	return e.plan.run(s.ctx, p, &e.history)
}
