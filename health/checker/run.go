package checker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"saru/health"
	"saru/internal/check/clientpath"
	"saru/internal/check/shortage"
)

// Run runs a check of one target once. If ctx ends first, the result is Inconclusive.
func Run(ctx context.Context, p *health.TargetCheck) Result {
	return compileCheck(p.Check).run(ctx, p, new(runHistory))
}

// A runHistory is the state that is kept between the runs of one check of one target.
type runHistory struct {
	lastResult Result
	// connectsUntilFullCheck is the number of plain connects that remain before the next full check.
	connectsUntilFullCheck int
	// lastRunTimedOut is true if the last run took at least the check's timeout.
	lastRunTimedOut bool

	// machine is the state that all checks of a Scheduler share. It is nil for a single run
	// without a Scheduler.
	machine *machineState
	// isNextRunRequested is true if Scheduler.RunNow has asked for the next run.
	isNextRunRequested bool
	// timeoutExtension is added to the next run's timeout while this machine is overloaded.
	// See isTimeoutDueToOverload.
	timeoutExtension time.Duration
	// lastSYNWasUnanswered is true if the last run got no answer to its SYN.
	lastSYNWasUnanswered bool

	// udpSourcePort is the port from which a udp check that needs no reply has last passed, or 0.
	udpSourcePort uint16
	// wasHostUnreachable is true if the last datagram of such a check got that ICMP error.
	wasHostUnreachable bool

	// workingHostHeaderForm is the form of the Host header that an HTTP check has found to work.
	workingHostHeaderForm hostHeaderForm

	// passStreak and failureStreak are the latest series of consecutive passes and of
	// consecutive failures.
	passStreak, failureStreak outcomeStreak
}

// An outcomeStreak has the start times of the first and the last of consecutive runs with the same
// outcome.
type outcomeStreak struct{ firstRunAt, lastRunAt time.Time }

func (h *runHistory) add(r Result) {
	if r.Outcome != Inconclusive {
		s, other := &h.passStreak, &h.failureStreak
		if r.Outcome == Failed {
			s, other = other, s
		}
		if !s.lastRunAt.After(other.lastRunAt) {
			s.firstRunAt = r.Start
		}
		s.lastRunAt = r.Start
	}
	h.lastResult, h.lastRunTimedOut = r, r.Duration >= r.Probe.Check.Timeout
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
	currentStep string
	// hasConnected is true once a TCP connection has been made.
	hasConnected bool
	// isServerVerified is atomic, because drivers do handshakes in goroutines of their own.
	isServerVerified atomic.Bool
	cleanups         []func()

	// mayUseUDP is true once the closedPortTracker has allowed the run to send datagrams.
	mayUseUDP bool
	// passedWithoutReply is true if the run has passed because no ICMP error came.
	passedWithoutReply bool
	// programCPUWait is how long a program waited for a processor before its timeout.
	programCPUWait time.Duration
	// nextTimeoutExtension and synUnanswered are copied to the history when the run ends.
	nextTimeoutExtension time.Duration
	synUnanswered        bool
}

func (s *session) addCleanup(cleanup func()) {
	const usual = 4
	if s.cleanups == nil {
		s.cleanups = make([]func(), 0, usual)
	}
	s.cleanups = append(s.cleanups, cleanup)
}

func (s *session) isPastDeadline() bool { return time.Until(s.deadline) <= 0 }

func (cc *compiledCheck) run(ctx context.Context, p *health.TargetCheck, h *runHistory) Result {
	s := &session{compiledCheck: cc, Probe: p, Start: time.Now(), Requested: h.isNextRunRequested, ctx: ctx, history: h, machine: h.machine}
	if s.machine == nil {
		s.machine = new(machineState)
	}
	s.timeout = p.Check.Timeout + h.timeoutExtension
	s.deadline = s.Start.Add(s.timeout)
	err := s.runFullCheckOrConnect()
	s.Duration = time.Since(s.Start)
	for _, cleanup := range slices.Backward(s.cleanups) {
		cleanup()
	}
	if s.mayUseUDP {
		err = s.machine.closedPorts.recordRun(p, err, s.passedWithoutReply, s.Start, s.Start.Add(s.Duration))
	}
	if err == nil && h.timeoutExtension > 0 {
		err = s.failIfServerWasSlow()
	}
	s.Outcome, s.Cause = s.classifyError(err)
	s.ServerIsVerified = s.isServerVerified.Load()
	s.Answered = s.ServerIsUnverified || s.hasTargetAnswered(err)
	s.CannotConnect = s.Outcome == Failed && s.isPortUnusable(err)
	s.ServerIsFull = s.Outcome == Failed && isTooManyConnections(err)
	h.add(s.Result)
	h.timeoutExtension, h.lastSYNWasUnanswered = s.nextTimeoutExtension, s.synUnanswered
	return s.Result
}

// runFullCheckOrConnect runs the whole check, or only a TCP connect: with
// health.Check.Connects, that many connects follow each whole check that passes.
func (s *session) runFullCheckOrConnect() (err error) {
	// A server's answer must not end the daemon through a driver's bug.
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("unreadable answer: %v", v)
		}
	}()
	exchange, next := s.runProtocol, s.connectsBetweenFullChecks
	if s.history.connectsUntilFullCheck > 0 {
		exchange, next = (*session).checkConnect, s.history.connectsUntilFullCheck-1
	}
	s.history.connectsUntilFullCheck = 0
	if err = exchange(s); err == nil {
		s.history.connectsUntilFullCheck = next
	}
	return err
}

// classifyError turns the error of a run into its outcome and its cause.
func (s *session) classifyError(err error) (Outcome, string) {
	if err == nil && s.passedWithoutReply { // Silence proves nothing if the datagram never left.
		if kind := s.findNeighbourTableShortage(); kind != "" {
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
	if refusal, is := errors.AsType[unverifiedError](err); is {
		s.ServerIsUnverified = true
		return Inconclusive, sanitizeCause("the server is not verified: "+refusal.reason, s.secretsToRedact)
	}
	// Some drivers hide that they timed out. A refusal is an answer, however late it is read.
	_, remembered := errors.AsType[cachedICMPError](err)
	refused := remembered || isBadReply(err) || isPathCheckError(err) || errors.Is(err, syscall.ECONNREFUSED)
	timedOut := isTimeout(err) || s.Duration >= s.timeout && !refused && !isLocalError(err)
	s.Shortage = s.findLocalResourceShortage(err, timedOut)
	if s.Shortage != "" {
		return Inconclusive, shortage.Cause(s.Shortage)
	}
	outcome, cause := Failed, describeError(err)
	switch {
	case isLocalError(err):
		outcome = Inconclusive
	case timedOut:
		cause = "no answer within " + s.Probe.Check.Timeout.String()
	}
	if s.currentStep != "" {
		cause = s.currentStep + ": " + cause
	}
	return outcome, sanitizeCause(cause, s.secretsToRedact)
}

// isPortUnusable reports whether a run has failed as a client's attempt at that port would.
func (s *session) isPortUnusable(err error) bool {
	if _, is := s.Probe.Check.Protocol.(*health.Path); is {
		return !clientpath.Fault(s.Cause).DivertsClients()
	}
	// A closed UDP port shows only after the request.
	_, isClosed := errors.AsType[cachedICMPError](err)
	return s.currentStep == stepConnect || isClosed || errors.Is(err, syscall.ECONNREFUSED)
}

// hasTargetAnswered reports whether the server sent anything in this run, if only a refusal.
// For a program it reports whether the program passed.
func (s *session) hasTargetAnswered(err error) bool {
	if _, is := s.Probe.Check.Protocol.(*health.Program); is {
		return err == nil
	}
	if s.hasConnected || errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) {
		return true
	}
	// An error of the kernel, such as a missing route, is no answer.
	_, fromKernel := errors.AsType[syscall.Errno](err)
	_, remembered := errors.AsType[cachedICMPError](err)
	return s.Duration < s.timeout && !s.passedWithoutReply && !fromKernel && !remembered && s.Outcome != Inconclusive
}
