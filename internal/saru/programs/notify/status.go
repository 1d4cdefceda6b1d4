package notify

import (
	"regexp"

	"saru/internal/daemon/program"
)

// A resourceStatus is what a resource script's "status" has shown.
type resourceStatus uint8

const (
	// statusUnknown makes a standby stop the resource, and the owner start it.
	statusUnknown resourceStatus = iota
	statusStopped
	statusRunning
)

// These are exit statuses of "status". The first two are from the LSB's "Init Script Actions",
// the others from the shell.
const (
	exitNotRunning    = 3
	exitStatusUnknown = 4
	exitNotExecutable = 126
	exitNotFound      = 127
)

var (
	// Linux-HA's heartbeat reads the output of "status" and ignores the exit status: see
	// we_own_resource in its ResourceManager. These two patterns do the same.
	stoppedOutputPattern = regexp.MustCompile(`(?s)[Nn][Oo][Tt] .*[Rr]unning`)
	runningOutputPattern = regexp.MustCompile(`[Rr]unning|OK`)

	// unitStatePattern finds the state in the output of 'systemctl status', which init scripts
	// call. That output ends with old lines of log, in which any word may occur.
	unitStatePattern = regexp.MustCompile(`(?m)^\s*Active: (active|reloading|activating|deactivating|inactive|failed)\b`)
	// missingUnitPattern is what 'systemctl status' prints with the exit status 4.
	missingUnitPattern = regexp.MustCompile(`(?m)^Unit \S+ could not be found`)
)

// parseStatus interprets a run of "status". err is the error of program.Command.Run.
func parseStatus(r program.Result, err error) resourceStatus {
	if err != nil {
		return statusUnknown
	}
	if m := unitStatePattern.FindSubmatch(r.Output); m != nil {
		switch string(m[1]) {
		case "active", "reloading":
			return statusRunning
		case "activating", "deactivating":
			return statusUnknown
		}
		return statusStopped
	}
	switch {
	// A standby that lacks the script or the unit must not keep the owner from starting the resource.
	case r.ExitStatus == exitNotExecutable, r.ExitStatus == exitNotFound, missingUnitPattern.Match(r.Output):
		return statusStopped
	case r.ExitStatus == exitNotRunning, stoppedOutputPattern.Match(r.Output):
		return statusStopped
	case runningOutputPattern.Match(r.Output):
		return statusRunning
	case r.ExitStatus == exitStatusUnknown:
		return statusUnknown
	}
	return statusStopped
}
