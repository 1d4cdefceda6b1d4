package checker

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"saru/health"
)

// firstRunSpacing is the time between the first runs of newly added jobs. They do not wait for
// their regular start time, which may be a minute away.
const firstRunSpacing = time.Millisecond

// A Scheduler runs a changing set of checks. Its methods are safe for concurrent use, and only
// Run blocks. An idle check costs a timer, a running one a goroutine.
//
// Runs of one check never overlap. If the next run becomes due during a run, it follows at
// once, so a hanging server fails once in each timeout.
type Scheduler struct {
	reportResult   func(Result)
	compile        func(*health.Check) *compiledCheck
	programLimiter programLimiter
	machine        machineState
	ready          chan struct{}
	workers        sync.WaitGroup

	mu sync.Mutex
	// ctx is nil before Run.
	ctx context.Context
	// initialJobs are the jobs that were set before Run. They get their timers in Run, so that
	// they do not delay the daemon's start.
	initialJobs []Job
	jobsByID    map[health.TargetCheckID]*jobState
}

// A jobState is the Scheduler's record of one check. It exists while the check is among the
// jobs given to Set, waits for a run that RunNow asked for, or is running.
type jobState struct {
	Job
	compiledCheck *compiledCheck
	// timer starts the regular runs. It is nil unless the check is among the jobs given to
	// Set.
	timer *time.Timer
	// history is used only by the goroutine that runs the check, so it needs no lock.
	history runHistory
	// consecutiveFailures counts the failed runs since the last pass.
	consecutiveFailures int

	isDue, isRunNowRequested, isRunning bool
}

// NewScheduler returns a Scheduler without jobs. It calls report with every result: in order
// for one check, concurrently for different ones. report may call the Scheduler.
func NewScheduler(report func(Result)) *Scheduler {
	s := &Scheduler{reportResult: report, compile: compileCheck, ready: make(chan struct{}), jobsByID: map[health.TargetCheckID]*jobState{}}
	s.LimitPrograms(defaultMaxConcurrentPrograms)
	return s
}

// LimitPrograms sets how many external programs may run at once; the default is 32. A
// program's timeout begins when it may start.
func (s *Scheduler) LimitPrograms(n int) { s.programLimiter.resize(n) }

// Set replaces the jobs. Jobs that were there before keep their start times. A run that is
// under way when its job is removed is still reported.
func (s *Scheduler) Set(jobs []Job) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx == nil {
		s.initialJobs = slices.Clone(jobs)
	} else {
		s.setJobsLocked(jobs)
	}
}

func (s *Scheduler) setJobsLocked(jobs []Job) {
	compiled := map[*health.Check]*compiledCheck{}
	wanted := make(map[health.TargetCheckID]bool, len(jobs))
	var queue time.Duration
	for _, job := range jobs {
		wanted[job.Probe.ID] = true
		e := s.findOrAddJobLocked(job.Probe, compiled)
		e.Job = job
		if e.timer == nil {
			first := min(queue.Truncate(runBatchInterval), job.timeUntilNextRun(time.Now()))
			e.timer = time.AfterFunc(first, func() { s.onTimer(e) })
			queue += firstRunSpacing
		}
	}
	for id, e := range s.jobsByID {
		if !wanted[id] && e.timer != nil {
			e.timer.Stop()
			e.timer, e.isDue = nil, false
			s.deleteIfUnusedLocked(e)
		}
	}
}

// RunNow runs a check once, whether Set has scheduled it or not. If the check is running, the
// new run follows that one, unless a retry takes its place.
// Calls that wait for the same run share its result.
func (s *Scheduler) RunNow(p *health.TargetCheck) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.findOrAddJobLocked(p, map[*health.Check]*compiledCheck{})
	e.isRunNowRequested = true
	if s.markRunningLocked(e) {
		go s.runPending(e)
	}
}

// Run runs the checks until ctx ends. It then cancels the runs, waits for them and returns
// nil. It may be called once.
func (s *Scheduler) Run(ctx context.Context) error {
	s.machine.shortageMonitor.ReadBaseline()
	s.machine.schedulingDelays.measure(time.Now())
	s.mu.Lock()
	s.ctx = ctx
	s.setJobsLocked(s.initialJobs)
	s.initialJobs = nil
	for _, e := range s.jobsByID {
		if s.markRunningLocked(e) {
			go s.runPending(e)
		}
	}
	s.mu.Unlock()
	close(s.ready)

	s.machine.schedulingDelays.run(ctx)
	s.Set(nil)
	s.workers.Wait()
	return nil
}

// Ready is closed once Run has begun.
func (s *Scheduler) Ready() <-chan struct{} { return s.ready }

func (s *Scheduler) String() string { return "checks" }

func (s *Scheduler) findOrAddJobLocked(p *health.TargetCheck, compiled map[*health.Check]*compiledCheck) *jobState {
	if s.jobsByID[p.ID] == nil {
		if compiled[p.Check] == nil {
			compiled[p.Check] = s.compile(p.Check)
		}
		s.jobsByID[p.ID] = &jobState{Probe: p, compiledCheck: compiled[p.Check], history: runHistory{machine: &s.machine}}
	}
	return s.jobsByID[p.ID]
}

func (s *Scheduler) deleteIfUnusedLocked(e *jobState) {
	if e.timer == nil && !e.isRunNowRequested && !e.isRunning {
		delete(s.jobsByID, e.Probe.ID)
	}
}

// onTimer marks a job as due, sets the timer for its next run, and runs it unless it is
// running. It is called in the goroutine of the job's timer.
func (s *Scheduler) onTimer(e *jobState) {
	growStack(0)
	s.mu.Lock()
	if e.timer != nil && s.ctx.Err() == nil {
		e.timer.Reset(e.timeUntilFollowingRun(time.Now()))
		e.isDue = true
	}
	claimed := s.markRunningLocked(e)
	s.mu.Unlock()
	if claimed {
		s.runPending(e)
	}
}

// growStack enlarges the goroutine's stack to the size that a run needs, while the stack still
// has few frames to copy. Otherwise each run's goroutine would copy a deep stack twice.
//
//go:noinline
func growStack(i int) byte {
	var room [5 << 10]byte
	return room[i]
}

func (s *Scheduler) hasPendingRunLocked(e *jobState) bool {
	return (e.isDue || e.isRunNowRequested) && s.ctx != nil && s.ctx.Err() == nil
}

// markRunningLocked marks the job as running if a run is pending and none is under way, and
// reports whether it did. The caller must then call runPending.
func (s *Scheduler) markRunningLocked(e *jobState) bool {
	if e.isRunning || !s.hasPendingRunLocked(e) {
		return false
	}
	e.isRunning = true
	s.workers.Add(1)
	return true
}

func (s *Scheduler) runPending(e *jobState) {
	defer s.workers.Done()
	s.mu.Lock()
	for s.hasPendingRunLocked(e) {
		tc, requested := e.Probe, e.isRunNowRequested
		e.isDue, e.isRunNowRequested = false, false
		s.mu.Unlock()
		result := s.runOnce(e, tc, requested)
		if s.ctx.Err() == nil {
			s.reportResult(result)
		}
		s.mu.Lock()
		e.planRetryLocked(&result)
	}
	e.isRunning = false
	s.deleteIfUnusedLocked(e)
	s.mu.Unlock()
}

// planRetryLocked replaces the next run, regular or requested, by a retry, if the check has a
// RetryInterval and needs more failures to take its server out.
func (e *jobState) planRetryLocked(r *Result) {
	if r.Outcome == Passed || r.ServerIsUnverified {
		e.consecutiveFailures = 0
	}
	if r.Outcome != Failed {
		return
	}
	e.consecutiveFailures++
	c := e.Probe.Check
	if c.RetryInterval > 0 && e.consecutiveFailures < c.Fall && e.timer != nil {
		e.isDue = false
		e.isRunNowRequested = false
		e.timer.Reset(c.RetryInterval)
	}
}

func (s *Scheduler) runOnce(e *jobState, p *health.TargetCheck, requested bool) Result {
	if _, is := p.Check.Protocol.(*health.Program); is {
		release := s.programLimiter.acquire(e.history.lastRunTimedOut)
		defer release()
	}
	// A requested run is always a full one, because a plain connect could contradict a peer's
	// full check.
	if requested {
		e.history.connectsUntilFullCheck = 0
	}
	e.history.isNextRunRequested = requested
	return e.compiledCheck.run(s.ctx, p, &e.history)
}

// A Job is a check of one target that runs once in each of its intervals.
type Job struct {
	Probe *health.TargetCheck

	// Phase shifts the runs by this part of the interval, from 0 to below 1. The times follow
	// from the check's ID and the wall clock, so two directors with phases 0 and 0.5 take
	// turns. If their clocks differ, only that spacing suffers.
	Phase float64
}

// Runs start in batches, because waking the process costs more than a check does.
const (
	runBatchInterval = 100 * time.Millisecond
	// minBatchesPerCheckInterval keeps the runs of a short interval spread out.
	minBatchesPerCheckInterval = 10
)

// timeUntilNextRun returns the time from now to the job's next regular start. It is above 0,
// and at most the interval.
func (j Job) timeUntilNextRun(now time.Time) time.Duration {
	interval := j.Probe.Check.Interval
	offset := time.Duration(binary.BigEndian.Uint64(j.Probe.ID[8:]) % uint64(interval))
	offset += time.Duration(j.Phase * float64(interval))
	batch := min(runBatchInterval, interval/minBatchesPerCheckInterval)
	// Path checks join only every other batch, because each opens and closes a packet socket.
	if _, is := j.Probe.Check.Protocol.(*health.Path); is {
		batch *= 2
	}
	offset = offset.Truncate(batch)
	past := (time.Duration(now.UnixNano()) - offset) % interval
	return interval - (past+interval)%interval
}

// timeUntilFollowingRun is like timeUntilNextRun, but is for a job whose run begins now. It
// skips a start that is at most a quarter of the interval away.
func (j Job) timeUntilFollowingRun(now time.Time) time.Duration {
	rest := j.Probe.Check.Interval / 4
	return rest + j.timeUntilNextRun(now.Add(rest))
}

const defaultMaxConcurrentPrograms = 32

// A programLimiter limits how many external check programs run at once. Programs whose last
// run timed out get at most half of the slots, so that the checks of dead servers cannot crowd
// out the others.
type programLimiter struct {
	mu sync.Mutex
	// allSlots and slowProgramSlots are semaphores. They are fair, because a channel serves
	// its senders in order.
	allSlots, slowProgramSlots chan struct{}
}

// resize changes the limit. Programs that run or wait already count against the old one.
func (p *programLimiter) resize(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	n = max(n, 1)
	if n != cap(p.allSlots) {
		p.allSlots, p.slowProgramSlots = make(chan struct{}, n), make(chan struct{}, max(n/2, 1))
	}
}

// acquire waits for a slot. It needs no context, because canceled runs release their slots.
func (p *programLimiter) acquire(isSlow bool) (release func()) {
	p.mu.Lock()
	all, slow := p.allSlots, p.slowProgramSlots
	p.mu.Unlock()
	if isSlow {
		slow <- struct{}{}
	}
	all <- struct{}{}
	return func() {
		<-all
		if isSlow {
			<-slow
		}
	}
}
