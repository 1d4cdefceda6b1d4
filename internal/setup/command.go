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
	// ConfigPath is the path of saru.toml.
	ConfigPath                           string
	Export, Import, DryRun, StartDaemons bool
	// Force replaces files that differ.
	Force bool
	// Ignore names the likely mistakes at which the command does not stop.
	Ignore ListFlag

	In  io.Reader
	Out io.Writer
}

// Run exports this director's files, or makes or imports them. Depending on the flags it then
// prints them, or writes them and starts the daemons.
func (c *Command) Run(ctx context.Context) (err error) {
	if c.ConfigPath, err = filepath.Abs(c.ConfigPath); err != nil {
		return err
	}
	if err = c.checkFlags(); err != nil {
		return err
	}
	if c.Export {
		err = Export(c.Out, c.configDir())
	} else {
		err = c.configure(ctx)
	}
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w; run it as root", err)
	}
	return err
}

func (c *Command) configDir() string { return filepath.Dir(c.ConfigPath) }

func (c *Command) checkFlags() error {
	switch hasRequest := !reflect.ValueOf(c.Request).IsZero(); {
	case filepath.Base(c.ConfigPath) != saruFileName:
		return config.Invalidf("--config %q: name a file %s; the other files go beside it", c.ConfigPath, saruFileName)
	case slices.ContainsFunc(c.Ignore, func(what string) bool { return what != mistakeInterface && what != mistakeKey }):
		return config.Invalidf("--ignore %q: name %s, %s or both", c.Ignore.String(), mistakeInterface, mistakeKey)
	case c.Export && (hasRequest || c.Import || c.DryRun || c.StartDaemons || c.Force || len(c.Ignore) > 0):
		return config.Invalidf("--export copies the existing files; leave the other flags out")
	case c.Import && hasRequest:
		return config.Invalidf("--import takes the files as they are; leave out all flags but --start, --force, --ignore or --dry_run")
	case c.Export && isTerminal(c.Out), c.Import && isTerminal(c.In):
		return config.Invalidf("the files include the key, so use a pipe: saru init --export | ssh DIRECTOR saru init --import")
	case c.StartDaemons && c.ConfigPath != settings.DefaultPath:
		return config.Invalidf("--start: the services read %s; leave out --config, or start the daemons yourself", settings.DefaultPath)
	}
	return nil
}

func (c *Command) configure(ctx context.Context) error {
	m, err := InspectMachine()
	if err != nil {
		return err
	}
	files, remarks, err := c.makeFiles(ctx, m)
	if err != nil {
		return err
	}
	var update *Update
	if c.Force {
		if update, err = c.planUpdate(files); err != nil {
			return err
		}
		files = update.Files
	}
	cfg, err := files.Check(ctx, m, c.configDir())
	if err == nil {
		err = c.refuseMistakes(ctx, files, cfg)
	}
	if err != nil {
		if c.Import {
			// What differs on this director is the likely cause.
			c.printLabelled("note", remarks...)
		}
		return err
	}
	var written []string
	if c.Import {
		remarks = append(remarks, files.describeMissingReferences(ctx, m, c.configDir(), cfg)...)
	}
	if c.Force {
		written, err = c.applyUpdate(update)
	} else if !c.DryRun {
		written, err = files.Write(ctx, m, c.configDir())
	}
	if err != nil {
		return err
	}
	for _, name := range files.Names() {
		switch path := filepath.Join(c.configDir(), name); {
		case slices.Contains(written, name):
			c.printLabelled("wrote", path)
		case !c.DryRun:
			c.printLabelled("kept", path)
		case name != keyFileName:
			fmt.Fprintf(c.Out, "==> %s <==\n%s\n", path, files[name])
		}
	}
	if err := c.liftSandbox(ctx, files); err != nil {
		return err
	}
	c.printLabelled("note", remarks...)
	for _, name := range []string{checkdFileName, syncdFileName} {
		if path := filepath.Join(c.configDir(), name); files[name] == nil && !c.Force && m.hasFile(path) {
			c.printLabelled("note", path+" is not part of this setup, but --export would copy it; remove it unless you need it")
		}
	}
	if c.DryRun {
		return nil
	}
	if c.Force {
		if isDone, err := c.reloadAfterUpdate(ctx, update); isDone {
			return err
		}
	}
	return c.checkAndStart(ctx, files.Daemons())
}

func (c *Command) makeFiles(ctx context.Context, m *Machine) (Files, []string, error) {
	if c.Import {
		files, err := Import(c.In)
		if err != nil {
			return nil, nil, err
		}
		return files, m.compareWithOwnConfig(ctx, files, c.configDir()), nil
	}
	var d *Dialog
	if isTerminal(c.In) {
		d = &Dialog{In: bufio.NewReader(c.In), Out: c.Out}
	}
	return GenerateFiles(ctx, m, c.Request, d, c.configDir())
}

// checkAndStart runs 'saru check', starts the daemons if asked to, and prints the next steps.
// Without --start a failed check is no error: the old software may still have the address.
func (c *Command) checkAndStart(ctx context.Context, daemons []string) error {
	cfg, err := settings.ReadAndRequirePrerequisites(c.ConfigPath)
	if err != nil {
		return err
	}
	if err := preflight.Check(ctx, c.Out, cfg); err != nil {
		if c.StartDaemons {
			return fmt.Errorf("nothing was started: %w", err)
		}
		c.printLabelled("BEFORE A START", strings.Split(err.Error(), "\n")...)
	}
	if c.isConversion() && c.StartDaemons && slices.Contains(daemons, "checkd") {
		if err := c.runPathChecks(ctx); err != nil {
			return fmt.Errorf("nothing was started: %w", err)
		}
	}
	if c.isConversion() && !c.StartDaemons && cfg.Shares[0].OwnerNetwork != nil {
		c.printLabelled("note", "to switch, stop keepalived or heartbeat on the standby and then on the active director, which removes the addresses; then start saru there first")
	} else if c.ConvertFrom != "" && !c.StartDaemons && !cfg.Shares[0].Mode.IsRouted() {
		c.printLabelled("note", "leave the virtual addresses where keepalived or heartbeat serves them; stopping it removes them")
	}
	if c.ConvertFrom == keepalivedConfigPath && len(cfg.Shares[0].JoinAddrs) > 1 {
		c.printLabelled("note", "the other directors get this file's interfaces, scripts and arguments; --import names what differs in their own files")
	}
	if cfg.Shares[0].Mode.IsRouted() {
		c.printLabelled("note", "no client comes until the routers know this director: see 'saru routes bird', 'saru routes frr', or guide-routed.md for clouds")
	}
	if c.ConfigPath != settings.DefaultPath {
		// The commands below would use the files in the default folder.
		return nil
	}
	start := exec.CommandContext(ctx, "systemctl", append([]string{"enable", "--now"}, daemons...)...)
	line, flags := strings.Join(start.Args, " "), "--import"
	if len(c.Ignore) > 0 {
		flags += " --ignore " + c.Ignore.String()
	}
	if c.StartDaemons {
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
