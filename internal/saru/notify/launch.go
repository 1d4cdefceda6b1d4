package notify

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	"saru/internal/eventlog"
	"saru/internal/program"
	"saru/internal/saru/api"
	"saru/internal/saru/settings"
)

// The outcomes that are counted.
const (
	outcomeSucceeded = "succeeded"
	outcomeFailed    = "failed"
	outcomeDropped   = "dropped"
)

// runConfigured runs the program that a key of [notify] names, if there is one.
func (n *Notifier) runConfigured(ctx context.Context, key string, c change, more ...string) {
	if args := n.config().Programs[key]; args != nil {
		n.setFault(key, n.runChecked(ctx, c, args, more...))
	}
}

// runChecked runs a program, counts the outcome, and returns an error unless the program
// succeeds. The log omits the configured arguments, which may be secret.
func (n *Notifier) runChecked(ctx context.Context, c change, args []string, more ...string) error {
	name := strings.Join(slices.Concat(args[:1], more), " ")
	r, err := n.runProgram(ctx, c, args, more...)
	if r.Status == 0 {
		n.countOutcome(outcomeSucceeded)
		n.log.Info("notify: program succeeded", "program", name, "event", c.event)
		return nil
	}
	if err == nil {
		err = fmt.Errorf("exit status %d", r.Status)
	}
	n.countOutcome(outcomeFailed)
	text := err.Error() + api.Because(r.FirstLine())
	return fmt.Errorf("%s: %s%s", name, text, sandboxHint(text))
}

// sandboxHint returns the remedy for an error that the unit's sandbox may have caused.
func sandboxHint(text string) string {
	text = strings.ToLower(text)
	for _, sign := range []string{"read-only file system", "operation not permitted", "permission denied"} {
		if strings.Contains(text, sign) && os.Getenv("INVOCATION_ID") != "" {
			return "; if saru.service forbids it, install the drop-in saru-notify.conf"
		}
	}
	return ""
}

// runProgram runs a program with the environment that describes the change c.
func (n *Notifier) runProgram(ctx context.Context, c change, args []string, more ...string) (program.Result, error) {
	s, config := n.share, n.config()
	return n.execute(program.Command{
		Args: slices.Concat(args, more), User: config.User, Timeout: config.Timeout, KeepChildren: true,
		// Starting a program from a slow disk must not hold up the engine.
		ThroughShell: true,
		Env: []string{
			"SARU_EVENT=" + c.event, "SARU_REASON=" + c.reason, "SARU_MEMBER=" + c.member,
			"SARU_STATE=" + c.state, "SARU_ROLE=" + string(c.role()), "SARU_MASTER=" + c.master, "SARU_BUCKETS=" + strconv.Itoa(c.buckets),
			"SARU_CLUSTER=" + s.Cluster, "SARU_NODE=" + s.Node, "SARU_SHARE=" + strconv.Itoa(s.ID),
			"SARU_INTERFACE=" + s.Interface, "SARU_ADDRESSES=" + strings.Join(settings.VIPTexts(s.VIPs), " "),
		},
	}, ctx)
}

func (n *Notifier) countOutcome(outcome string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.outcomes[outcome]++
}

// setFault records the last outcome for a key of [notify]. A new fault is logged.
func (n *Notifier) setFault(key string, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if err == nil {
		delete(n.faults, key)
	} else if text := fmt.Sprintf("notify.%s: %v", key, err); text != n.faults[key] {
		n.faults[key] = text
		n.log.Warn(text)
		n.events.Add(eventlog.Event{Kind: eventlog.KindNotifyProgram, Text: text, IsTrouble: true})
	}
}

// Status returns the counts and the current faults. A nil or idle Notifier has none.
func (n *Notifier) Status() api.NotifyStatus {
	if n == nil {
		return api.NotifyStatus{}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if c := n.config(); len(c.Programs)+len(c.Resources)+len(n.faults) == 0 {
		return api.NotifyStatus{}
	}
	return api.NotifyStatus{Outcomes: maps.Clone(n.outcomes), Faults: slices.Sorted(maps.Values(n.faults))}
}
