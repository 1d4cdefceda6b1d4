package notify

import (
	"cmp"
	"context"
	"strconv"
	"strings"
	"sync"
	"time"

	"saru/internal/base/task"
	"saru/membership"
)

// maxDetachedScripts bounds the scripts that run without a timeout. Further ones get one.
const maxDetachedScripts = 64

// A roleRunner runs keepalived's scripts.
type roleRunner struct {
	*Notifier
	// detachedSlots has an element for each script that runs without a timeout.
	detachedSlots chan struct{}
	mailQueue     chan roleMail

	// turnMu orders the faults of detached scripts and the changes of turn.
	turnMu sync.Mutex
	// turn counts the roles. The outcome of a script from an earlier turn is no fault.
	turn int

	// role is the last change that was reported to the scripts.
	role    statusChange
	repeats repeatSchedule
	// repeatTimer fires when notify.master is to run again. It is nil in the other roles.
	repeatTimer <-chan time.Time
}

// runRoleScripts calls the script of each new role, then the general one. Its arguments are
// those of notify_script_exec in keepalived's vrrp_notify.c.
func (n *Notifier) runRoleScripts(ctx context.Context) {
	mailQueue, stopMailer := n.startMailer(ctx)
	defer stopMailer()
	r := &roleRunner{Notifier: n, mailQueue: mailQueue, detachedSlots: make(chan struct{}, maxDetachedScripts)}
	var reported vrrpRole
	for {
		select {
		case c, isOpen := <-n.roleScriptQueue:
			if !isOpen {
				return
			}
			if c.role() == roleMaster && reported == roleMaster {
				// The queue has dropped a role in between, during which another director had this one.
				task.Wake(n.conflictSignal)
			}
			if c.role() == reported || n.config().HasKeepalivedRoles && n.isSkippedByKeepalived(reported, c.role()) {
				continue
			}
			r.endTurn(reported)
			reported = c.role()
			r.queueMail(c)
			r.reportRole(ctx, c)
		case <-n.rivalSignal:
			r.repeats.noteRival(time.Now(), n.config().Timeout)
			r.repeatIfConfigured(ctx)
		case <-n.conflictSignal:
			// That director's script may have claimed a floating IP.
			r.repeats.noteRival(time.Now(), n.config().Timeout)
			r.repeatMasterScript(ctx, "another director was MASTER")
		case <-r.repeatTimer:
			r.repeatIfConfigured(ctx)
		}
	}
}

// reportRole calls the scripts for a new role.
func (r *roleRunner) reportRole(ctx context.Context, c statusChange) {
	defer r.markStarting()()
	r.role, r.repeats = c, repeatSchedule{}
	r.repeats.noteRival(time.Now(), r.config().Timeout)
	r.runRoleScript(ctx, c)
	s := r.latestSettings.Load()
	kind, priority := "INSTANCE", cmp.Or(r.addWeights(s.Notify.VRRPPriority), s.Weight)
	if s.Notify.IsVRRPSyncGroup {
		kind, priority = "GROUP", 0
	}
	r.runScript(ctx, "keepalived", c, kind, s.Notify.VRRPInstanceName, string(c.role()), strconv.Itoa(priority))
}

// addWeights returns the present priority. keepalived reports its first role before it adds weights.
func (r *roleRunner) addWeights(priority int) int {
	isFirstReport := r.turn == 1 && r.config().HasKeepalivedRoles && r.role.role() != roleMaster
	if priority == 0 || priority == membership.MaxPriority || isFirstReport {
		return priority
	}
	return min(max(priority+r.director.SumWeights(), 1), membership.MaxPriority-1)
}

// runRoleScript runs the script of c's role, and plans its repetition.
func (r *roleRunner) runRoleScript(ctx context.Context, c statusChange) {
	began, key := time.Now(), c.role().configKey()
	r.runScript(ctx, key, c)
	r.repeatTimer = nil
	if interval := r.config().Repeat; interval > 0 && c.role() == roleMaster {
		r.repeatTimer = time.After(r.repeats.recordRun(began, time.Now(), r.hasFault(key), interval))
	}
}

func (r *roleRunner) repeatIfConfigured(ctx context.Context) {
	if r.config().Repeat > 0 {
		r.repeatMasterScript(ctx, "notify.repeat")
	}
}

// repeatMasterScript runs notify.master again, unless this director is about to leave that role.
func (r *roleRunner) repeatMasterScript(ctx context.Context, reason string) {
	if r.role.role() != roleMaster || r.isStopping() || len(r.roleScriptQueue) > 0 {
		return
	}
	c := r.role
	c.eventName, c.reason = eventRepeat, reason
	r.runRoleScript(ctx, c)
}

// isSkippedByKeepalived reports whether keepalived would not report the role next. It reports its
// first role when its checks have a result, and only STOP when it stops.
func (n *Notifier) isSkippedByKeepalived(reported, next vrrpRole) bool {
	if reported == "" && next == roleBackup && n.director.AwaitTrackers() {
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
	command := r.buildCommand(c, args, more...)
	turn := r.turn
	ended := make(chan struct{})
	command.Timeout = 0
	// A script that never ends must not excuse a missing server for ever. Nor must one that is repeated.
	endStarting := func() {}
	if c.eventName != eventRepeat {
		endStarting = sync.OnceFunc(r.markStarting())
	}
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
