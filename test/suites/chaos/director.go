package chaos

import (
	"context"
	"errors"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"saru/test/lib/cluster"
	"saru/test/lib/lab"
)

// configDir stands for /etc/saru. Each director mounts a folder of its own there.
const configDir = "/run/etc"

// A director is a machine with its files and daemons.
type director struct {
	*cluster.Director
	host Host
	// openings has the rules that the operator has added to the host's firewall for the cluster.
	openings string
	// daemons is in the order of their start.
	daemons []string
	// originals has the contents that files had before a step edited them.
	originals map[string]string
	// bird is nil unless the site is routed.
	bird *lab.Speaker
	// hung is the saru that a step has suspended.
	hung *lab.Process
	// poller has the watcher's connections, or is nil.
	poller atomic.Pointer[poller]
}

// prepareMachine gives a machine that has just booted its name and its files.
func (d *director) prepareMachine() error {
	if err := errors.Join(d.SetHostname(d.Name), os.MkdirAll(d.ConfigDir, 0o755)); err != nil {
		return err
	}
	return d.Do(func() error {
		return errors.Join(os.Mkdir(configDir, 0o755), unix.Mount(d.ConfigDir, configDir, "", unix.MS_BIND, ""))
	})
}

// editFile changes a file of configDir, and keeps its old contents for restoreFile.
func (d *director) editFile(name string, edit func(string) string) error {
	return d.EditFile(name, func(text string) string {
		d.originals[name] = text
		return edit(text)
	})
}

func (d *director) restoreFile(name string) error {
	return d.WriteFile(name, d.originals[name])
}

func (d *director) runSaru(ctx context.Context, args ...string) (string, error) {
	// A drain takes 70 s at most.
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	return d.RunSaru(ctx, args...)
}

// feed runs a program with a text as its input.
func (d *director) feed(ctx context.Context, input string, argv ...string) error {
	_, err := d.RunWith(ctx, lab.Options{Stdin: []byte(input), DrainTime: time.Minute}, argv...)
	return err
}

// restartDaemons stops the daemons from the last to the first, and then starts them in order.
func (d *director) restartDaemons(ctx context.Context, daemons ...string) error {
	for _, daemon := range slices.Backward(daemons) {
		if err := d.StopDaemon(daemon); err != nil {
			return err
		}
	}
	return d.StartAndAwait(ctx, daemons...)
}
