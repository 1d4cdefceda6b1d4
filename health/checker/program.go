package checker

import (
	"cmp"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"time"

	"saru/health"
	"saru/internal/daemon/program"
)

func (s *session) checkProgram(p *health.Program) error {
	command := program.Command{Env: p.Env, User: p.User, Timeout: s.timeout}
	// A warning on standard error must not be read as a load.
	command.SeparateStderr = p.Load && p.Convention != health.Keepalived
	// The configuration was validated, so this cannot fail.
	command.Args, _ = health.SplitCommand(p.Run)
	switch p.Convention {
	case health.Keepalived:
	case health.Ldirectord:
		command.Args = append(command.Args, ldirectordArguments(s.Probe)...)
	default:
		command.Args = append(command.Args, s.Probe.Target.Addr().String())
		command.Env = append(s.monEnvironment(), p.Env...)
	}
	end, err := command.Run(s.ctx)
	s.Status, s.Output = end.ExitStatus, string(end.Output)
	s.ProgramIsRefused = program.IsRefused(err)
	s.programCPUWait = end.RunQueueWait
	message := cmp.Or(firstLine(string(end.Stderr)), firstLine(s.Output))
	_, killed := errors.AsType[*exec.ExitError](err)
	switch {
	case errors.Is(err, program.ErrNotStarted):
		return localError{err}
	case killed || errors.Is(err, program.ErrTimeout):
		return err
	case err != nil:
		return localError{err}
	// With keepalived's misc_dynamic, a status of 2 or more is a weight and not a failure.
	case s.Status == 0, s.Status >= 2 && p.Load && p.Convention == health.Keepalived:
		return nil
	case message == "":
		return fmt.Errorf("exit status %d", s.Status)
	}
	return fmt.Errorf("exit status %d: %s", s.Status, message)
}

func firstLine(output string) string {
	line, _, _ := strings.Cut(strings.TrimSpace(output), "\n")
	return line
}

// ldirectordArguments returns the arguments that ldirectord 4.12.0 gives to an external check
// (check_external): the virtual address or mark, its port, the real server and its port.
func ldirectordArguments(p *health.TargetCheck) []string {
	virtual := fmt.Sprint(p.Service.Mark)
	if p.Service.Addr.IsValid() {
		virtual = urlHost(p.Service.Addr.Addr())
	}
	return []string{virtual, fmt.Sprint(p.Service.Addr.Port()), urlHost(p.Target.Addr()), fmt.Sprint(p.Target.Port())}
}

// monEnvironment returns the variables that mon 1.3.6 gives to a monitor program
// (run_monitor). Each real server appears as a host group of its own.
func (s *session) monEnvironment() []string {
	unix := func(t time.Time) string { return fmt.Sprint(max(t.Unix(), 0)) }
	h := s.history
	return []string{
		"MON_GROUP=" + s.Probe.Target.Addr().String(),
		"MON_SERVICE=" + s.Probe.Check.Name,
		"MON_DEPEND_STATUS=1",
		"MON_LAST_SUMMARY=" + firstLine(h.lastResult.Output),
		"MON_LAST_OUTPUT=" + h.lastResult.Output,
		"MON_FIRST_SUCCESS=" + unix(h.passStreak.firstRunAt),
		"MON_LAST_SUCCESS=" + unix(h.passStreak.lastRunAt),
		"MON_FIRST_FAILURE=" + unix(h.failureStreak.firstRunAt),
		"MON_LAST_FAILURE=" + unix(h.failureStreak.lastRunAt),
	}
}
