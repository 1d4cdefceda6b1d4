package chaos

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"saru/test/lab"
)

const (
	// configDir stands for /etc/saru. Each director mounts a folder of its own there.
	configDir = "/run/etc"
	// daemonTimeout bounds a daemon's start and its stop, as TimeoutStopSec of the units does.
	daemonTimeout = 30 * time.Second
)

// A director is a machine with its files and daemons. It does what systemd would do.
type director struct {
	*lab.Node
	binDir string
	// daemons is in the order of their start.
	daemons []string
	// originals has the contents that files had before a step edited them.
	originals map[string]string
	// bird is nil unless the site is routed.
	bird *lab.Speaker

	mu sync.Mutex
	// running has the daemons that should run and answer now.
	running map[string]*lab.Process
	// hung is the saru that a step has suspended.
	hung *lab.Process
}

// prepareMachine gives a machine that has just booted its name and its files.
func (d *director) prepareMachine() error {
	if err := errors.Join(d.SetHostname(d.Name), os.MkdirAll(d.filePath(""), 0o755)); err != nil {
		return err
	}
	return d.Do(func() error {
		return errors.Join(os.Mkdir(configDir, 0o755), unix.Mount(d.filePath(""), configDir, "", unix.MS_BIND, ""))
	})
}

// filePath returns where this process sees a file of the director's configDir.
func (d *director) filePath(name string) string { return filepath.Join(d.Dir, "etc", name) }

// editFile changes a file of configDir, and keeps its old contents for restoreFile.
func (d *director) editFile(name string, edit func(string) string) error {
	text, err := os.ReadFile(d.filePath(name))
	if err != nil {
		return err
	}
	if d.originals == nil {
		d.originals = map[string]string{}
	}
	d.originals[name] = string(text)
	return os.WriteFile(d.filePath(name), []byte(edit(string(text))), 0o600)
}

func (d *director) restoreFile(name string) error {
	return os.WriteFile(d.filePath(name), []byte(d.originals[name]), 0o600)
}

func (d *director) command(program string, args ...string) []string {
	return append([]string{filepath.Join(d.binDir, program), "--config", filepath.Join(configDir, program+".toml")}, args...)
}

func (d *director) runSaru(ctx context.Context, args ...string) (string, error) {
	// A drain takes 70 s at most.
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	return d.Run(ctx, d.command("saru", args...)...)
}

// drainArguments returns a drain that does not wait for the local connections, which our clients
// never end. Releases up to 0.3.0 lack the flag, and do not wait.
func (d *director) drainArguments(ctx context.Context) []string {
	// A saru that cannot print its help fails the drain too.
	if help, _ := d.runSaru(ctx, "drain", "--help"); strings.Contains(help, "--wait") {
		return []string{"drain", "--wait", "1s"}
	}
	return []string{"drain"}
}

// process returns a daemon that should answer, or nil.
func (d *director) process(daemon string) *lab.Process {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.running[daemon]
}

func (d *director) setProcess(daemon string, p *lab.Process) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.running[daemon] = p
}

// takeProcess returns a daemon, which from now on is not expected to answer.
func (d *director) takeProcess(daemon string) *lab.Process {
	p := d.process(daemon)
	d.setProcess(daemon, nil)
	return p
}

// socketPath returns where this process sees a daemon's control socket.
func socketPath(p *lab.Process) string {
	return fmt.Sprintf("/proc/%d/root/run/saru/%s.sock", p.Pid(), p.Name)
}

// startDaemon starts a daemon, and waits for its control socket.
func (d *director) startDaemon(ctx context.Context, daemon string) error {
	p, err := d.Start(ctx, daemon, d.command(daemon, "run", "--log_facility", "-"), lab.Options{})
	if err != nil {
		return err
	}
	for deadline := time.Now().Add(daemonTimeout); time.Now().Before(deadline); {
		select {
		case <-p.Done():
			return fmt.Errorf("%s on %s ended at its start: %w", daemon, d, p.Wait())
		case <-time.After(50 * time.Millisecond):
		}
		if conn, err := net.Dial("unix", socketPath(p)); err == nil {
			d.setProcess(daemon, p)
			return conn.Close()
		}
	}
	return fmt.Errorf("%s on %s has no control socket after %v", daemon, d, daemonTimeout)
}

func (d *director) stopDaemon(daemon string) error {
	p := d.takeProcess(daemon)
	if err := errors.Join(p.Terminate(daemonTimeout), p.Wait()); err != nil {
		return fmt.Errorf("stop %s on %s: %w", daemon, d, err)
	}
	return nil
}

func (d *director) startDaemons(ctx context.Context) error {
	for _, daemon := range d.daemons {
		if err := d.startDaemon(ctx, daemon); err != nil {
			return err
		}
	}
	return nil
}

// restartDaemons stops the daemons from the last to the first, and then starts them in order.
func (d *director) restartDaemons(ctx context.Context, daemons ...string) error {
	for _, daemon := range slices.Backward(daemons) {
		if err := d.stopDaemon(daemon); err != nil {
			return err
		}
	}
	for _, daemon := range daemons {
		if err := d.startDaemon(ctx, daemon); err != nil {
			return err
		}
	}
	return nil
}

func (d *director) reloadDaemons(daemons ...string) (err error) {
	for _, daemon := range daemons {
		err = errors.Join(err, unix.Kill(d.process(daemon).Pid(), unix.SIGHUP))
	}
	return err
}

// findEndedDaemon returns an error if a daemon has ended that no step has ended.
func (d *director) findEndedDaemon() error {
	for _, daemon := range d.daemons {
		if p := d.process(daemon); p != nil {
			select {
			case <-p.Done():
				return fmt.Errorf("%s on %s ended by itself with status %d", daemon, d, p.ExitCode())
			default:
			}
		}
	}
	return nil
}
