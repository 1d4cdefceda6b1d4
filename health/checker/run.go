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

// Run runs a probe once. If ctx ends first, the result is Inconclusive.
func Run(ctx context.Context, p *health.TargetCheck) Result {
	return newPlan(p.Check).run(ctx, p, new(history))
}

// A history is what one run of a probe leaves for the next.
type history struct {
	last     Result
	connects int  // plain connects that remain before the next full check
	hung     bool // the last run used up its time

	machine    *machine      // nil without a Scheduler
	requested  bool          // the next run answers RunNow
	extension  time.Duration // The next run's timeout is longer by this much; see excuseLateness.
	unanswered bool          // the last run got no answer to its SYN

	host hostForm // An HTTP check remembers here which Host header to send.

	passes, failures streak // the latest of each
}

type streak struct{ first, last time.Time }

func (h *history) add(r Result) {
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
	h.last, h.hung = r, r.Duration >= r.Probe.Check.Timeout
}

// A session is one run in progress.
type session struct {
	*plan
	Result
	ctx       context.Context // without the deadline, which is cheaper on the socket
	timeout   time.Duration   // the check's, and its extension
	deadline  time.Time
	history   *history
	machine   *machine
	step      string // what the session is waiting for; it begins the cause
	connected bool   // by TCP
	cleanups  []func()

	datagrams  bool          // closedPorts has admitted the run
	silent     bool          // the run has passed because no ICMP error came
	starved    time.Duration // how long a program waited for a processor before its timeout
	extension  time.Duration // This field and the next are copied to the history.
	unanswered bool
}

func (s *session) atEnd(cleanup func()) {
	const usual = 4
	if s.cleanups == nil {
		s.cleanups = make([]func(), 0, usual)
	}
	s.cleanups = append(s.cleanups, cleanup)
}

func (s *session) overdue() bool { return time.Until(s.deadline) <= 0 }

func (pl *plan) run(ctx context.Context, p *health.TargetCheck, h *history) Result {
	s := &session{plan: pl, Result: Result{Probe: p, Start: time.Now(), Requested: h.requested}, ctx: ctx, history: h, machine: h.machine}
	if s.machine == nil {
		s.machine = new(machine)
	}
	s.timeout = p.Check.Timeout + h.extension
	s.deadline = s.Start.Add(s.timeout)
	err := s.perform()
	s.Duration = time.Since(s.Start)
	for _, cleanup := range slices.Backward(s.cleanups) {
		cleanup()
	}
	if s.datagrams {
		err = s.machine.closed.record(p, err, s.silent, s.Start, s.Start.Add(s.Duration))
	}
	if err == nil && h.extension > 0 {
		err = s.reviewExtension()
	}
	s.Outcome, s.Cause = s.judge(err)
	s.Answered = s.answered(err)
	h.add(s.Result)
	h.extension, h.unanswered = s.extension, s.unanswered
	return s.Result
}

// perform runs the full check, or one of the plain connects that follow its success.
func (s *session) perform() (err error) {
	defer func() { // a server's answer must not end the daemon through a driver's bug
		if v := recover(); v != nil {
			err = fmt.Errorf("unreadable answer: %v", v)
		}
	}()
	exchange, next := s.exchange, s.connects
	if s.history.connects > 0 {
		exchange, next = (*session).connect, s.history.connects-1
	}
	s.history.connects = 0
	if err = exchange(s); err == nil {
		s.history.connects = next
	}
	return err
}

func (s *session) judge(err error) (Outcome, string) {
	if err == nil && s.silent { // Silence proves nothing if the datagram never left.
		if kind := s.lackedNeighbour(); kind != "" {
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
	timedOut := isTimeout(err) || s.Duration >= s.timeout && !refused && !isLocal(err)
	if s.Shortage = s.findShortage(err, timedOut); s.Shortage != "" {
		return Inconclusive, shortage.Cause(s.Shortage)
	}
	outcome, cause := Failed, describe(err)
	switch {
	case isLocal(err):
		outcome = Inconclusive
	case timedOut:
		cause = "no answer within " + s.Probe.Check.Timeout.String()
	}
	if s.step != "" {
		cause = s.step + ": " + cause
	}
	return outcome, sanitize(cause, s.secrets)
}

func (s *session) answered(err error) bool {
	if _, is := s.Probe.Check.Protocol.(*health.Program); is {
		return err == nil
	}
	if s.connected || errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) {
		return true
	}
	_, fromKernel := errors.AsType[syscall.Errno](err) // such as a missing route
	_, remembered := errors.AsType[rememberedError](err)
	return s.Duration < s.timeout && !s.silent && !fromKernel && !remembered && s.Outcome != Inconclusive
}
