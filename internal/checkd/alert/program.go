package alert

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"saru/health"
	"saru/internal/checkd/settings"
	"saru/internal/daemon/program"
)

// runProgram runs an alert's program. A program that ran and failed is not repeated, because
// it may have paged somebody already.
func (s *Sender) runProgram(ctx context.Context, a *alert) (ran bool, err error) {
	c := program.Command{Args: a.Command, User: a.User, Timeout: deliveryTimeout, KeepChildren: true}
	switch a.CallingConvention {
	case health.Mon:
		text := a.formatBody(s.hostname)
		c.Args, c.Env = a.monArgsAndEnv(text)
		c.Stdin = []byte(text)
	case health.Ldirectord:
		c.Args = slices.Concat(a.Command, a.ldirectordArgs())
	}
	c.Env = append(c.Env, "CHECKD_EVENT="+a.eventName, "CHECKD_SERVICE="+a.virtualAddress(), "CHECKD_SERVER="+string(a.Member.Server.AppendTo(nil)))
	return runCommand(ctx, c)
}

func runCommand(ctx context.Context, c program.Command) (ran bool, err error) {
	result, err := c.Run(ctx)
	_, signaled := errors.AsType[*exec.ExitError](err)
	switch {
	case err != nil:
		return signaled || errors.Is(err, program.ErrTimeout), fmt.Errorf("%s: %w", c.Args[0], err)
	case result.ExitStatus != 0:
		return true, fmt.Errorf("%s: exit status %d: %s", c.Args[0], result.ExitStatus, result.FirstLine())
	}
	return true, nil
}

// virtualAddress returns the service's address or mark, or "" without a service.
func (a *alert) virtualAddress() string {
	if a.Service.Mark != 0 {
		return fmt.Sprint(a.Service.Mark)
	}
	return string(a.Service.Addr.AppendTo(nil))
}

// monArgsAndEnv returns the arguments and the environment that mon 1.3.6 gives an alert script
// (call_alert). The virtual service is mon's service, and its name is the group. The script's
// own arguments come last. mon's manual also names -l, but mon does not pass it, and irc.alert
// would misread the arguments behind it.
func (a *alert) monArgsAndEnv(output string) (args, env []string) {
	service := cmp.Or(a.virtualAddress(), a.eventName)
	group := cmp.Or(a.serviceName, "checkd")
	host := "localhost"
	if addr := cmp.Or(a.Member.Server, a.Service.Addr); addr.IsValid() {
		host = addr.Addr().String()
	}
	args = []string{a.Command[0], "-s", service, "-g", group, "-h", host, "-t", formatUnixTime(a.statusChangedAt)}
	kind := "startup"
	retval := "0"
	opstatus := "1"
	failed, passed := a.previousChangeAt, a.statusChangedAt
	switch {
	case a.status == health.Up:
		kind, args = "up", append(args, "-u")
	case a.status == health.Down, a.eventName == settings.EventStop:
		kind = "failure"
		retval = "1"
		opstatus = "0"
		failed, passed = passed, failed
	}
	summary, _, _ := strings.Cut(output, "\n")
	return append(args, a.Command[1:]...), []string{
		"MON_SERVICE=" + service, "MON_GROUP=" + group, "MON_DESCRIPTION=" + a.serviceName,
		"MON_ALERTTYPE=" + kind, "MON_RETVAL=" + retval, "MON_OPSTATUS=" + opstatus,
		"MON_LAST_SUMMARY=" + summary, "MON_LAST_OUTPUT=" + output,
		"MON_FIRST_FAILURE=" + formatUnixTime(failed), "MON_LAST_FAILURE=" + formatUnixTime(a.statusChangedAt),
		"MON_FIRST_SUCCESS=" + formatUnixTime(passed), "MON_LAST_SUCCESS=" + formatUnixTime(a.statusChangedAt),
		"MON_LOGDIR=/var/log/mon", "MON_STATEDIR=/var/lib/mon", "MON_CFBASEDIR=/etc/mon",
	}
}

func formatUnixTime(t time.Time) string { return strconv.FormatInt(max(t.Unix(), 0), 10) }

// ldirectordArgs returns the arguments of ldirectord's fallbackcommand or callback.
func (a *alert) ldirectordArgs() []string {
	switch protocol := cmp.Or(a.Service.Protocol, "fwm"); a.status {
	case health.Down:
		return []string{"start", a.virtualAddress(), protocol}
	case health.Up:
		return []string{"stop", a.virtualAddress(), protocol}
	}
	return []string{a.ConfigFile}
}
