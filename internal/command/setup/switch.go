package setup

import (
	"fmt"
	"slices"
	"strings"

	"saru/internal/saru/settings"
)

// This file prints the steps from the old program to saru. They are those of docs/guide-keepalived.md.

const (
	stopKeepalivedCommand = "systemctl disable --now keepalived"
	// spareServersCommand keeps systemd from ending the servers that keepalived's scripts have started,
	// and from restarting keepalived. disableKeepalivedCommand makes systemd read that file.
	spareServersCommand      = `printf '[Service]\nKillMode=process\nRestart=no\n' | install -Dm644 /dev/stdin /run/systemd/system/keepalived.service.d/saru.conf`
	disableKeepalivedCommand = "systemctl disable keepalived"
	// killKeepalivedCommand signals the process group. A child that outlived its parent would stop in order.
	// Without "--", the kill of procps 4.0.4, which sudo runs, reads -1234 as -1, and so as all processes.
	killKeepalivedCommand = "kill -s KILL -- -$(cat /run/keepalived.pid)"
	stopSyncDaemonCommand = "for role in master backup; do ipvsadm --stop-daemon $role || true; done"
)

// An oldProgram has the facts on which the steps depend.
type oldProgram struct {
	// runsVRRPOnHost is false if the steps cannot reach keepalived, as in a container.
	runsVRRPOnHost bool
	hasSyncDaemon  bool
	// hasVirtualInterfaces is set for use_vmac and use_ipvlan, whose addresses saru cannot adopt.
	hasVirtualInterfaces bool
	// hasStopScript is set if keepalived runs a script when it stops in order.
	hasStopScript bool
}

// A switchStep is some commands for one director, or for each of several.
type switchStep struct {
	where    string
	commands []string
}

// listSwitchSteps returns nil if the old program must simply stop before saru starts.
func (old oldProgram) listSwitchSteps(shares []*settings.Share) []switchStep {
	var stopSyncDaemon []string
	if old.hasSyncDaemon {
		stopSyncDaemon = []string{stopSyncDaemonCommand}
	}
	cannotAdopt := func(s *settings.Share) bool {
		return s.OwnerNetwork == nil || !s.HasAddresses() || old.hasVirtualInterfaces
	}
	switch first := shares[0]; {
	case !old.runsVRRPOnHost, first.Mode.IsRouted():
		return nil
	case !slices.ContainsFunc(shares, cannotAdopt):
		return listHandOverSteps(shares, stopSyncDaemon)
	case first.UsesIPVS && !first.Mode.HasSingleOwner():
		return []switchStep{
			{"on the active director:", append(stopSyncDaemon, "systemctl start syncd")},
			{"on the standby:", []string{stopKeepalivedCommand, "systemctl start checkd syncd"}},
			{`there, once 'syncd status' says "synced with":`, []string{startCommand}},
			{"on the active director, once 'saru status' on the standby says that it serves:", []string{stopKeepalivedCommand, startCommand}},
		}
	}
	return nil
}

func listHandOverSteps(shares []*settings.Share, stopSyncDaemon []string) []switchStep {
	prepare := []string{spareServersCommand, disableKeepalivedCommand}
	kill := append([]string{killKeepalivedCommand}, stopSyncDaemon...)
	// No file tells which director is the MASTER of an instance now.
	if len(shares) > 1 {
		return []switchStep{
			{"on each director:", prepare},
			{"on all directors within the same second, because each may be the MASTER of an instance:", []string{strings.Join(append(kill, startCommand), " && ")}},
		}
	}
	return []switchStep{
		{"on the standby, then on the active director:", slices.Concat(prepare, kill)},
		{`on the active director, and once its 'saru status' says "has share", on the standby:`, []string{startCommand}},
	}
}

// printSwitchSteps says what must happen before clients come to saru. It reports whether that
// includes the start.
func (c *Command) printSwitchSteps(shares []*settings.Share) (includesStart bool) {
	first := shares[0]
	if first.Mode.IsRouted() {
		c.printLabelled("note", "no client comes until the routers know this director: see 'saru routes bird', 'saru routes frr', or guide-routed.md for clouds")
	}
	if !c.isConversion() || c.StartDaemons {
		return false
	}
	steps := c.oldProgram.listSwitchSteps(shares)
	includesStart = steps != nil && !isInContainer() && c.ConfigPath == settings.DefaultPath
	switch {
	case includesStart:
		c.printCommandsOf(steps)
	case first.OwnerNetwork != nil:
		c.printLabelled("to switch", "stop keepalived or heartbeat on the standby and then on the active director, which removes the addresses; then start saru there first. Clients wait for one lease and 2 s")
	case !first.Mode.IsRouted():
		c.printLabelled("to switch", "leave the virtual IPs where keepalived or heartbeat serves them; stopping it removes them")
	}
	killsKeepalived := includesStart && first.OwnerNetwork != nil
	switch {
	case !c.oldProgram.hasStopScript:
	case killsKeepalived:
		c.printLabelled("note", "do not stop keepalived in the usual way, which would run notify_stop or notify")
	default:
		c.printLabelled("TO DO", "stopping keepalived runs notify_stop or notify; if that ends your service, first remove it from keepalived.conf and reload")
	}
	return includesStart
}

func (c *Command) printCommandsOf(steps []switchStep) {
	label := "to switch"
	for _, step := range steps {
		c.printLabelled(label, step.where)
		label = "then"
		for _, command := range step.commands {
			// A wrapped command could not be pasted.
			fmt.Fprintf(c.Out, "    %s\n", command)
		}
	}
}
