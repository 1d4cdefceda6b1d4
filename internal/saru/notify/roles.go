package notify

import (
	"cmp"
	"context"
	"strconv"
	"strings"
	"sync"
	"time"
)

// maxDetachedScripts bounds the scripts that run without a timeout. Further ones get one.
const maxDetachedScripts = 64

// A roleRunner runs keepalived's scripts.
type roleRunner struct {
	*Notifier
	// detachedSlots has an element for each script that runs without a timeout.
	detachedSlots chan struct{}

	// turnMu orders the faults of detached scripts and the changes of turn.
	turnMu sync.Mutex
	// turn counts the roles. The outcome of a script from an earlier turn is no fault.
	turn int
}

// runRoleScripts calls the script of each new role, then the general one. Its arguments are
// those of notify_script_exec in keepalived's vrrp_notify.c.
func (n *Notifier) runRoleScripts(ctx context.Context) {
	r := &roleRunner{Notifier: n, detachedSlots: make(chan struct{}, maxDetachedScripts)}
	var reported vrrpRole
	for c := range n.roleScriptQueue {
		if c.role() == reported || n.config().HasKeepalivedRoles && n.isSkippedByKeepalived(reported, c.role()) {
			continue
		}
		r.endTurn(reported)
		reported = c.role()
		done := n.markStarting()
		r.runScript(ctx, reported.configKey(), c)
		s := n.latestSettings.Load()
		kind, priority := "INSTANCE", cmp.Or(s.Notify.VRRPPriority, s.Weight)
		if s.Notify.IsVRRPSyncGroup {
			kind, priority = "GROUP", 0
		}
		r.runScript(ctx, "keepalived", c, kind, s.Notify.VRRPInstanceName, string(reported), strconv.Itoa(priority))
		done()
	}
}

// isSkippedByKeepalived reports whether keepalived would not report the role next. It reports its
// first role when its checks have a result, and only STOP when it stops.
func (n *Notifier) isSkippedByKeepalived(reported, next vrrpRole) bool {
	if reported == "" && next == roleBackup && n.AwaitTrackers != nil && n.AwaitTrackers() {
		return true
	}
	return next != roleStop && n.isStopping()
}

func (n *Notifier) isStopping() bool {
	select {
	case <-n.cluster.Stopping():
		return true
	default:
		return false
	}
}

// endTurn forgets the fault of the old role's script, which no longer matters.
func (r *roleRunner) endTurn(old vrrpRole) {
	r.turnMu.Lock()
	defer r.turnMu.Unlock()
	r.turn++
	r.setFault(old.configKey(), nil)
}

// runScript runs the script of a key. It returns when the script has ended or is detached.
func (r *roleRunner) runScript(ctx context.Context, key string, c statusChange, more ...string) {
	config := r.config()
	args := config.ProgramByKey[key]
	// saru's exit waits for the scripts for STOP, so they keep their timeout.
	if args == nil || config.DetachAfter == 0 || c.role() == roleStop || len(r.detachedSlots) == maxDetachedScripts {
		r.runConfiguredProgram(ctx, key, c, more...)
		return
	}
	r.detachedSlots <- struct{}{}
	command, turn, ended := r.buildCommand(c, args, more...), r.turn, make(chan struct{})
	command.Timeout = 0
	// A script that never ends must not excuse a missing server for ever.
	endStarting := sync.OnceFunc(r.markStarting())
	timer := time.AfterFunc(config.Timeout, endStarting)
	go func() {
		defer close(ended)
		result, err := r.runCommand(command, ctx)
		err = r.recordOutcome(result, err, c, args, more...)
		timer.Stop()
		endStarting()
		<-r.detachedSlots
		r.turnMu.Lock()
		defer r.turnMu.Unlock()
		if turn == r.turn {
			r.setFault(key, err)
		}
	}()
	select {
	case <-ended:
	case <-time.After(config.DetachAfter):
	}
}

// configKey returns the key of [notify] that names the role's script.
func (r vrrpRole) configKey() string { return strings.ToLower(string(r)) }
