package notify

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	"saru/internal/daemon/program"
	"saru/internal/saru/api"
	"saru/internal/saru/settings"
)

// These are the outcomes by which runs of the operator's programs are counted in the status
// and the metrics.
const (
	outcomeSucceeded = "succeeded"
	outcomeFailed    = "failed"
	outcomeDropped   = "dropped"
)

// runConfiguredProgram runs the program that a key of [notify] names, if there is one.
func (n *Notifier) runConfiguredProgram(ctx context.Context, key string, c statusChange, more ...string) {
	if args := n.config().ProgramByKey[key]; args != nil {
		n.setFault(key, n.runAndRecordOutcome(ctx, c, args, more...))
	}
}

// runAndRecordOutcome runs a program, counts the outcome, and returns an error unless the program
// succeeds. The log omits the configured arguments, which may be secret.
func (n *Notifier) runAndRecordOutcome(ctx context.Context, c statusChange, args []string, more ...string) error {
	r, err := n.runProgram(ctx, c, args, more...)
	return n.recordOutcome(r, err, c, args, more...)
}

// recordOutcome is the part of runAndRecordOutcome that follows the program's end.
func (n *Notifier) recordOutcome(r program.Result, err error, c statusChange, args []string, more ...string) error {
	name := strings.Join(append([]string{program.NameForLog(args[0])}, more...), " ")
	if r.ExitStatus == 0 {
		n.countOutcome(outcomeSucceeded)
		n.log.Info("notify: program succeeded", "program", name, "event", c.eventName)
		return nil
	}
	wasKilled := err != nil
	if !wasKilled {
		err = fmt.Errorf("exit status %d", r.ExitStatus)
	}
	n.countOutcome(outcomeFailed)
	if program.IsRefused(err) {
		return unfinishedError{fmt.Errorf("%s: %w", name, err)}
	}
	// The shell names a program that it cannot find.
	r.Output = bytes.ReplaceAll(r.Output, []byte(args[0]), []byte(program.NameForLog(args[0])))
	text := err.Error() + api.ReasonSuffix(r.FirstLine())
	err = fmt.Errorf("%s: %s%s", name, text, systemdSandboxHint(text))
	if wasKilled {
		return unfinishedError{err}
	}
	return err
}

// An unfinishedError is the failure of a program that did not exit by itself: it was killed, or
// could not be started.
type unfinishedError struct{ error }

func (e unfinishedError) Unwrap() error { return e.error }

func isUnfinished(err error) bool { return errors.As(err, new(unfinishedError)) }

// systemdSandboxHint returns the remedy for an error that the unit's sandbox may have caused.
func systemdSandboxHint(text string) string {
	text = strings.ToLower(text)
	for _, sign := range []string{"read-only file system", "operation not permitted", "permission denied"} {
		if strings.Contains(text, sign) && os.Getenv("INVOCATION_ID") != "" {
			return "; if saru.service forbids it, install the drop-in saru-notify.conf"
		}
	}
	return ""
}

// runProgram runs a program with the environment that describes the change c.
func (n *Notifier) runProgram(ctx context.Context, c statusChange, args []string, more ...string) (program.Result, error) {
	return n.runCommand(n.buildCommand(c, args, more...), ctx)
}

func (n *Notifier) buildCommand(c statusChange, args []string, more ...string) program.Command {
	s, config := n.director.CurrentSettings(), n.config()
	return program.Command{
		Args: slices.Concat(args, more), User: config.User, Timeout: config.Timeout, KeepChildren: true,
		// Starting a program from a slow disk or on a busy processor must not hold up the engine.
		ThroughShell: true,
		Env: []string{
			"SARU_EVENT=" + c.eventName, "SARU_REASON=" + c.reason, "SARU_MEMBER=" + c.affectedMember,
			"SARU_STATE=" + c.state, "SARU_ROLE=" + string(c.role()), "SARU_MASTER=" + c.master, "SARU_BUCKETS=" + strconv.Itoa(c.openBuckets),
			"SARU_CLUSTER=" + s.ClusterName, "SARU_NODE=" + s.NodeName, "SARU_SHARE=" + strconv.Itoa(s.ID),
			"SARU_INTERFACE=" + s.Interface, "SARU_ADDRESSES=" + strings.Join(settings.VIPTexts(s.VIPs), " "),
		},
	}
}

func (n *Notifier) countOutcome(outcome string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.runCountByOutcome[outcome]++
}

// Status returns the counts and the current faults. A nil or idle Notifier has none.
func (n *Notifier) Status() api.NotifyStatus {
	if n == nil {
		return api.NotifyStatus{}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if c := n.config(); len(c.ProgramByKey)+len(c.ResourceScripts)+len(c.Mail.Recipients)+len(n.errorByConfigKey) == 0 {
		return api.NotifyStatus{}
	}
	return api.NotifyStatus{RunCountByOutcome: maps.Clone(n.runCountByOutcome), Faults: slices.Sorted(maps.Values(n.errorByConfigKey))}
}
