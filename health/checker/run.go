package checker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"saru/health"
	"saru/internal/shortage"
)

// Run runs a check of one target once. If ctx ends first, the result is Inconclusive.
func Run(ctx context.Context, p *health.TargetCheck) Result {
	return compileCheck(p.Check).run(ctx, p, new(runHistory))
}

// A runHistory is the state that is kept between the runs of one check of one target.
type runHistory struct {
	last Result
	// connectsLeft is the number of plain connects that remain before the next full check.
	connectsLeft int
	// lastRunTimedOut is true if the last run took at least the check's timeout.
	timedOut bool

	// machine is the state that all checks of a Scheduler share. It is nil for a single run
	// without a Scheduler.
	machine *machineState
	// isNextRunRequested is true if Scheduler.RunNow has asked for the next run.
	requested bool
	// timeoutExtension is added to the next run's timeout while this machine is overloaded.
	// See isTimeoutDueToOverload.
	timeoutExtension time.Duration
	// synUnanswered is true if the last run got no answer to its SYN.
	synUnanswered bool

	// hostForm is the form of the Host header that an HTTP check has found to work.
	hostForm hostForm

	// passStreak and failureStreak are the latest series of consecutive passes and of
	// consecutive failures.
	passes, failures streak
}

// A streak has the start times of the first and the last of consecutive runs with the same
// outcome.
type streak struct{ first, last time.Time }

func (h *runHistory) add(r Result) {
	if r.Outcome != Inconclusive {
		s, other := &h.passes, &h.failures
		if r.Outcome == Failed {
			s, other = other, s
		}
		if !s.last.After(other.last) {
			s.first = r.Start
		}
		s.last = r.Start
	}
	h.last, h.timedOut = r, r.Duration >= r.Probe.Check.Timeout
}

// A session is one run of a check against one target, while it is in progress.
type session struct {
	*compiledCheck
	Result
	// ctx does not have the deadline, which is cheaper to set on the socket.
	ctx context.Context
	// timeout is the check's timeout plus its extension.
	timeout  time.Duration
	deadline time.Time
	history  *runHistory
	machine  *machineState
	// currentStep names what the session is doing, such as "connect" or "login". Result.Cause
	// begins with it.
	step string
	// connected is true once a TCP connection has been made.
	connected bool
	cleanups  []func()

	// mayUseUDP is true once the closedPortTracker has allowed the run to send datagrams.
	sendsDatagrams bool
	// passedBySilence is true if the run has passed because no ICMP error came.
	passedBySilence bool
	// runQueueWait is how long a program waited for a processor before its timeout.
	runQueueWait time.Duration
	// timeoutExtension and synUnanswered are copied to the history when the run ends.
	timeoutExtension time.Duration
	synUnanswered    bool
}

func (s *session) atEnd(cleanup func()) {
	const usual = 4
	if s.cleanups == nil {
		s.cleanups = make([]func(), 0, usual)
	}
	s.cleanups = append(s.cleanups, cleanup)
}

func (s *session) isOverdue() bool { return time.Until(s.deadline) <= 0 }

func (pl *compiledCheck) run(ctx context.Context, p *health.TargetCheck, h *runHistory) Result {
	s := &session{compiledCheck: pl, Result: Result{Probe: p, Start: time.Now(), Requested: h.requested}, ctx: ctx, history: h, machine: h.machine}
	if s.machine == nil {
		s.machine = new(machineState)
	}
	s.timeout = p.Check.Timeout + h.timeoutExtension
	s.deadline = s.Start.Add(s.timeout)
	err := s.runExchange()
	s.Duration = time.Since(s.Start)
	for _, cleanup := range slices.Backward(s.cleanups) {
		cleanup()
	}
	if s.sendsDatagrams {
		err = s.machine.closedPorts.recordRun(p, err, s.passedBySilence, s.Start, s.Start.Add(s.Duration))
	}
	if err == nil && h.timeoutExtension > 0 {
		err = s.reviewExtendedRun()
	}
	s.Outcome, s.Cause = s.classify(err)
	s.Answered = s.hasTargetAnswered(err)
	h.add(s.Result)
	h.timeoutExtension, h.synUnanswered = s.timeoutExtension, s.synUnanswered
	return s.Result
}

// runFullCheckOrConnect runs the whole check, or only a TCP connect: with
// health.Check.Connects, that many connects follow each whole check that passes.
func (s *session) runExchange() (err error) {
	// A server's answer must not end the daemon through a driver's bug.
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("unreadable answer: %v", v)
		}
	}()
	exchange, next := s.exchange, s.plainConnects
	if s.history.connectsLeft > 0 {
		exchange, next = (*session).checkConnect, s.history.connectsLeft-1
	}
	s.history.connectsLeft = 0
	if err = exchange(s); err == nil {
		s.history.connectsLeft = next
	}
	return err
}

// classify turns the error of a run into its outcome and its cause.
func (s *session) classify(err error) (Outcome, string) {
	if err == nil && s.passedBySilence { // Silence proves nothing if the datagram never left.
		if kind := s.neighbourShortage(); kind != "" {
			s.Shortage = kind
			return Inconclusive, shortage.Cause(kind)
		}
	}
	if err == nil {
		return Passed, ""
	}
	if s.ctx.Err() != nil {
		return Inconclusive, "the check was canceled"
	}
	// Some drivers hide that they timed out. A refusal is an answer, however late it is read.
	_, remembered := errors.AsType[rememberedError](err)
	refused := remembered || isRefusal(err) || isPathError(err) || errors.Is(err, syscall.ECONNREFUSED)
	timedOut := isTimeout(err) || s.Duration >= s.timeout && !refused && !isLocalError(err)
	if s.Shortage = s.findShortage(err, timedOut); s.Shortage != "" {
		return Inconclusive, shortage.Cause(s.Shortage)
	}
	outcome, cause := Failed, describeError(err)
	switch {
	case isLocalError(err):
		outcome = Inconclusive
	case timedOut:
		cause = "no answer within " + s.Probe.Check.Timeout.String()
	}
	if s.step != "" {
		cause = s.step + ": " + cause
	}
	return outcome, sanitizeCause(cause, s.secrets)
}

// hasTargetAnswered reports whether the server sent anything in this run, if only a refusal.
// For a program it reports whether the program passed.
func (s *session) hasTargetAnswered(err error) bool {
	if _, is := s.Probe.Check.Protocol.(*health.Program); is {
		return err == nil
	}
	if s.connected || errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) {
		return true
	}
	// An error of the kernel, such as a missing route, is no answer.
	_, fromKernel := errors.AsType[syscall.Errno](err)
	_, remembered := errors.AsType[rememberedError](err)
	return s.Duration < s.timeout && !s.passedBySilence && !fromKernel && !remembered && s.Outcome != Inconclusive
}
