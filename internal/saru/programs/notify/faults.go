package notify

import (
	"context"
	"fmt"
	"time"

	"saru/internal/daemon/eventlog"
	"saru/internal/daemon/program"
	"saru/internal/saru/fault"
)

// setFault records the last outcome for a key of [notify], here and in the table of faults. A new
// fault is logged.
func (n *Notifier) setFault(key string, err error) {
	// The status shows these faults in notify.faults, and not again among its warnings.
	f := fault.Fault{Source: fault.SourceNotifyPrograms, Subject: key, IsHiddenFromStatus: true}
	if err != nil {
		f.Message = fmt.Sprintf("notify.%s: %v", key, err)
		f.Impact, f.Remedy = describeFailure(key, err)
		isRoutedElection := n.startSettings.Mode.IsRouted() && n.startSettings.ElectsOwner()
		if key == roleMaster.configKey() && (isRoutedElection || n.config().Repeat > 0) {
			f.Impact = "the floating address may lead to another director, even a dead one"
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if f.Message == n.errorByConfigKey[key] {
		return
	}
	n.cluster.SetFault(f)
	if err == nil {
		delete(n.errorByConfigKey, key)
		return
	}
	n.errorByConfigKey[key] = f.Message
	n.log.Warn(f.Message)
	n.events.Add(eventlog.Event{Kind: eventlog.KindNotifyProgram, Fault: f.Source.String(), Text: f.Message, IsTrouble: true})
}

const (
	// ownershipKey has the fault of a program that would be refused. The key "user" is one remedy.
	ownershipKey = "user"
	// ownershipInterval is how soon that fault follows a change of the files.
	ownershipInterval = 5 * time.Second
)

// watchOwnership reports a program that would be refused, until ctx ends. A standby would otherwise
// show that only when it takes over.
func (n *Notifier) watchOwnership(ctx context.Context) {
	for {
		var refusal error
		config := n.config()
		for _, args := range config.ListPrograms() {
			if err := (program.Command{Args: args, User: config.User}).CheckOwnership(ctx); err != nil {
				refusal = fmt.Errorf("%s: %w", program.NameForLog(args[0]), err)
				break
			}
		}
		n.setFault(ownershipKey, refusal)
		select {
		case <-time.After(ownershipInterval):
		case <-ctx.Done():
			return
		}
	}
}

// A stopError is the failure of a resource's stop.
type stopError struct{ error }

func (e stopError) Unwrap() error { return e.error }

// A waitError says that other directors still claim the resources. Its text has the remedy.
type waitError struct{ error }

// describeFailure returns the impact of a failure under a key of [notify], and its remedy.
func describeFailure(key string, err error) (impact, remedy string) {
	switch err.(type) {
	case waitError:
		return "the resources do not run where the clients are", ""
	case stopError:
		return "no other director can start the resources", "stop the resource by hand, or raise notify.timeout if it is only slow"
	}
	if key == ownershipKey {
		return "a failover would go without that program", ""
	}
	if key == "resources" {
		return "a resource does not run", "repair the resource, or raise notify.timeout if it is only slow; its start is repeated"
	}
	return "a change may have gone unhandled", "repair the program; the fault ends when it next succeeds"
}

// setStartFailed degrades this director because a resource did not start. An empty name ends that.
func (n *Notifier) setStartFailed(resource string) {
	f := fault.Fault{Source: fault.SourceResourceScripts, Harm: fault.HarmLasting}
	if resource != "" {
		f.Impact = "clients would miss a resource here"
		f.Message = "resource " + resource + " did not start"
		f.Remedy = "repair it, then reload saru"
	}
	n.cluster.SetFault(f)
}

// hasFault reports whether the program of a key failed at its last run.
func (n *Notifier) hasFault(key string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.errorByConfigKey[key] != ""
}
