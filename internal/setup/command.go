package setup

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"saru/internal/config"
	"saru/internal/saru/preflight"
	"saru/internal/saru/settings"
)

// A Command is one call of 'saru init', with its flags and its standard input and output.
type Command struct {
	Request
	// Config is the path of saru.toml.
	Config                        string
	Export, Import, DryRun, Start bool

	In  io.Reader
	Out io.Writer
}

// Run exports this director's files, or makes or imports them. Depending on the flags it then
// prints them, or writes them and starts the daemons.
func (c *Command) Run(ctx context.Context) (err error) {
	if c.Config, err = filepath.Abs(c.Config); err != nil {
		return err
	}
	if err = c.checkFlags(); err != nil {
		return err
	}
	if c.Export {
		err = Export(c.Out, c.dir())
	} else {
		err = c.configure(ctx)
	}
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w; run it as root", err)
	}
	return err
}

func (c *Command) dir() string { return filepath.Dir(c.Config) }

func (c *Command) checkFlags() error {
	switch hasRequest := !reflect.ValueOf(c.Request).IsZero(); {
	case filepath.Base(c.Config) != saruFile:
		return config.Invalidf("--config %q: name a file %s; the other files go beside it", c.Config, saruFile)
	case c.Export && (hasRequest || c.Import || c.DryRun || c.Start):
		return config.Invalidf("--export copies the existing files; leave the other flags out")
	case c.Import && hasRequest:
		return config.Invalidf("--import takes the files as they are; leave out all flags but --start or --dry_run")
	case c.Export && isTerminal(c.Out), c.Import && isTerminal(c.In):
		return config.Invalidf("the files include the key, so use a pipe: saru init --export | ssh DIRECTOR saru init --import")
	case c.Start && c.Config != settings.DefaultPath:
		return config.Invalidf("--start: the services read %s; leave out --config, or start the daemons yourself", settings.DefaultPath)
	}
	return nil
}

func (c *Command) configure(ctx context.Context) error {
	m, err := Inspect()
	if err != nil {
		return err
	}
	files, remarks, err := c.makeFiles(ctx, m)
	if err != nil {
		return err
	}
	var written []string
	if c.DryRun {
		err = files.Check(ctx, m, c.dir())
	} else {
		written, err = files.Write(ctx, m, c.dir())
	}
	if err != nil {
		return err
	}
	for _, name := range files.Names() {
		switch path := filepath.Join(c.dir(), name); {
		case slices.Contains(written, name):
			c.printLabelled("wrote", path)
		case !c.DryRun:
			c.printLabelled("kept", path)
		case name != keyFile:
			fmt.Fprintf(c.Out, "==> %s <==\n%s\n", path, files[name])
		}
	}
	c.printLabelled("note", remarks...)
	for _, name := range []string{checkdFile, syncdFile} {
		if path := filepath.Join(c.dir(), name); files[name] == nil && m.hasFile(path) {
			c.printLabelled("note", path+" is not part of this setup, but --export would copy it; remove it unless you need it")
		}
	}
	if c.DryRun {
		return nil
	}
	return c.checkAndStart(ctx, files.Daemons())
}

func (c *Command) makeFiles(ctx context.Context, m *Machine) (Files, []string, error) {
	if c.Import {
		files, err := Import(c.In)
		return files, nil, err
	}
	var d *Dialog
	if isTerminal(c.In) {
		d = &Dialog{In: bufio.NewReader(c.In), Out: c.Out}
	}
	return Make(ctx, m, c.Request, d, c.dir())
}

// checkAndStart runs 'saru check', starts the daemons if asked to, and prints the next steps.
// Without --start a failed check is no error: the old software may still have the address.
func (c *Command) checkAndStart(ctx context.Context, daemons []string) error {
	cfg, err := settings.ReadAndRequirePrerequisites(c.Config)
	if err != nil {
		return err
	}
	if err := preflight.Check(c.Out, cfg); err != nil {
		if c.Start {
			return fmt.Errorf("nothing was started: %w", err)
		}
		c.printLabelled("BEFORE A START", strings.Split(err.Error(), "\n")...)
	}
	if c.isConversion() && c.Start && slices.Contains(daemons, "checkd") {
		if err := c.runPathChecks(ctx); err != nil {
			return fmt.Errorf("nothing was started: %w", err)
		}
	}
	if c.From != "" && !c.Start {
		c.printLabelled("note", "leave the virtual addresses where keepalived or heartbeat serves them; stopping it removes them")
	}
	if c.Config != settings.DefaultPath {
		// The commands below would use the files in the default folder.
		return nil
	}
	start := exec.CommandContext(ctx, "systemctl", append([]string{"enable", "--now"}, daemons...)...)
	line, flags := strings.Join(start.Args, " "), "--import"
	if c.Start {
		if out, err := start.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", line, err, strings.TrimSpace(string(out)))
		}
		c.printLabelled("started", strings.Join(daemons, ", "))
		flags += " --start"
	} else {
		fmt.Fprintf(c.Out, "\nTo start a director, run there:\n\n  %s\n", line)
	}
	if first := cfg.Shares[0]; !c.Import && len(first.JoinAddrs) > 1 {
		fmt.Fprint(c.Out, "\nTo set up the other directors, run here:\n\n")
		for _, peer := range first.JoinAddrs {
			if peer != first.BindAddr {
				fmt.Fprintf(c.Out, "  saru init --export | ssh %v saru init %s\n", peer.Addr(), flags)
			}
		}
	}
	return nil
}

func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	if !ok {
		return false
	}
	_, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS)
	return err == nil
}

// printLabelled prints lines with a label, in the columns of 'saru check'.
func (c *Command) printLabelled(label string, lines ...string) {
	for _, line := range lines {
		fmt.Fprintf(c.Out, "%-14s %s\n", label, line)
	}
}
