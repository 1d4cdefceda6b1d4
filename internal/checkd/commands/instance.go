package commands

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"saru/internal/base/input"
	"saru/internal/base/task"
	"saru/internal/checkd/api"
	"saru/internal/daemon/control"
)

const (
	defaultLdirectordConfig = "ldirectord.cf"
	startStopTimeout        = time.Minute
	startStopPollInterval   = 50 * time.Millisecond
)

// An ldirectordInstance is the background daemon of one configuration, under the file names that
// ldirectord uses. A pid file never leads to a signal to an unrelated process. start returns
// when the table is in the kernel, and stop when the daemon is gone.
type ldirectordInstance struct {
	ConfigPath, PIDFile string
	// PID is 0 if the daemon does not run. The process may be a real ldirectord.
	PID int
}

// findLdirectordInstance returns the instance for ldirectord's argument CONFIG, which may be empty.
func findLdirectordInstance(name string) *ldirectordInstance {
	i := &ldirectordInstance{PIDFile: "/var/run/ldirectord." + filepath.Base(cmp.Or(name, "ldirectord")) + ".pid"}
	name = cmp.Or(name, defaultLdirectordConfig)
	given, _ := filepath.Abs(name)
	for _, i.ConfigPath = range []string{filepath.Join("/etc/ha.d", name), filepath.Join("/etc/ha.d/conf", name), given} {
		if st, err := os.Stat(i.ConfigPath); err == nil && !st.IsDir() {
			break
		}
	}
	text, _ := input.ReadFile(i.PIDFile, input.MaxFileSize)
	if pid, _ := strconv.Atoi(string(bytes.TrimSpace(text))); isDaemonProcess(pid) {
		i.PID = pid
	}
	return i
}

func isDaemonProcess(pid int) bool {
	// The command line of a zombie is empty.
	argv, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
	return pid != os.Getpid() && len(argv) > 0 && (bytes.HasPrefix(argv, []byte("checkd\x00run\x00")) || string(name) == "ldirectord\n")
}

// controlSocket returns the control socket. Several instances may run, so all but the usual
// one replace the default with a name of their own.
func (i *ldirectordInstance) controlSocket(configured string) string {
	if name := filepath.Base(i.ConfigPath); configured == api.DefaultSocket && name != defaultLdirectordConfig && name != "checkd.toml" {
		return strings.TrimSuffix(configured, "sock") + name + ".sock"
	}
	return configured
}

// start runs the daemon, and waits until it answers at socket. The caller must exit
// soon: it collects the daemon's standard error until then.
func (i *ldirectordInstance) start(ctx context.Context, program string, argv []string, socket string) error {
	var stderr strings.Builder
	cmd := &exec.Cmd{Path: program, Args: argv, Dir: "/", Stderr: &stderr, SysProcAttr: &syscall.SysProcAttr{Setsid: true}}
	if err := cmd.Start(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, startStopTimeout)
	defer cancel()
	ended := make(chan error, 1)
	go func() {
		ended <- cmd.Wait()
		cancel()
	}()
	var err error
	for err == nil && task.Pause(ctx, startStopPollInterval) {
		var st api.Status
		if control.NewClient(socket).Get(ctx, "/status?brief=1", &st) != nil || st.PID != cmd.Process.Pid {
			continue
		}
		if err = os.WriteFile(i.PIDFile, fmt.Appendln(nil, st.PID), 0o644); err == nil {
			return nil
		}
	}
	// The process may have ended already.
	cmd.Process.Kill()
	err = cmp.Or(err, <-ended, ctx.Err())
	return fmt.Errorf("the daemon did not start: %w: %s", err, strings.TrimSpace(stderr.String()))
}

// stop ends the daemon if it runs, and removes its pid file.
func (i *ldirectordInstance) stop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startStopTimeout)
	defer cancel()
	if i.PID != 0 {
		if err := syscall.Kill(i.PID, syscall.SIGTERM); err != nil && !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("stop process %d: %w", i.PID, err)
		}
	}
	for isDaemonProcess(i.PID) {
		if !task.Pause(ctx, startStopPollInterval) {
			return fmt.Errorf("process %d has not stopped: %w", i.PID, ctx.Err())
		}
	}
	if err := os.Remove(i.PIDFile); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
