package setup

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"

	"golang.org/x/sys/unix"

	checks "saru/internal/checkd/settings"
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
	// IsVerbose makes a conversion print also what needs no attention.
	IsVerbose bool
	// Ignore names the likely mistakes that the command does not look for.
	Ignore ListFlag

	In  io.Reader
	Out io.Writer

	// dialog is nil unless In is a terminal.
	dialog *Dialog
	// serverSetups and firstService are for the last lines of a new cluster's first run.
	serverSetups []serverSetup
	firstService virtualAddr
	oldProgram   oldProgram
	// trimmedAddrs has the values of --address of which only the address is taken.
	trimmedAddrs []string
	// inputsDigest is "" for an import. It is also recorded for files that stay, so that the next
	// change of the inputs is noticed.
	inputsDigest string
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
	if isTerminal(c.In) {
		c.dialog = &Dialog{In: bufio.NewReader(c.In), Out: c.Out}
	}
	files, remarks, update, err := c.makeFilesAndUpdate(ctx, m)
	if err != nil {
		return err
	}
	var mistakes likelyMistakes
	cfg, err := files.Check(ctx, m, c.configDir())
	if err == nil {
		mistakes = c.findMistakes(ctx, files, cfg)
	}
	if err == nil && c.Force {
		err = mistakes.refuse()
	}
	if err != nil {
		if c.Import {
			// What differs on this director is the likely cause.
			c.printRemarks(remarks)
		}
		return err
	}
	if c.isAutoByDefault(m, files) {
		if reason := findFloodReason(mistakes, cfg); reason != "" {
			c.Request = c.withModeFlood(reason)
			if files, remarks, update, err = c.makeFilesAndUpdate(ctx, m); err != nil {
				return err
			}
		}
	}
	var written []string
	if c.Import {
		remarks = append(remarks, files.describeMissingReferences(ctx, m, c.configDir(), cfg)...)
	}
	// The new files may name another socket.
	runsSaru := slices.Contains(FindRunningDaemons(c.ConfigPath).Names(), "saru")
	if c.Force {
		written, err = c.applyUpdate(update)
	} else if !c.DryRun {
		written, err = files.Write(ctx, m, c.configDir())
	}
	if err != nil {
		return err
	}
	c.recordInputs(files)
	c.printFiles(files, written)
	hasNewDropIn, err := c.liftSandbox(ctx, files)
	if err != nil {
		return err
	}
	if hasNewDropIn && runsSaru {
		c.printLabelled("systemd", "NEEDS A RESTART: the running saru keeps its sandbox, in which your scripts may fail")
	}
	tasks := c.listTasks(mistakes, c.chooseCorrectionFlags(ctx, m, files, mistakes))
	remarks = append(remarks, tasks...)
	if c.isConversion() || c.Import {
		// The tasks come last, where they cannot scroll away.
		defer c.printRemarks(selectRemarks(remarks, checks.RemarkTask))
		remarks = selectRemarks(remarks, checks.RemarkNote, checks.RemarkDetail)
	}
	c.printRemarks(remarks)
	for _, name := range []string{checkdFileName, syncdFileName} {
		if path := filepath.Join(c.configDir(), name); files[name] == nil && !c.Force && m.hasFile(path) {
			c.printLabelled("note", path+" is not part of this setup, but --export would copy it; remove it unless you need it")
		}
	}
	if err := c.finish(ctx, files, cfg, update, mistakes); err != nil {
		return err
	}
	if !c.Import {
		c.printRouterSetup(cfg.Shares)
	}
	return nil
}

// finish does what the flags ask for once the files are in place, and prints the directors' next steps.
func (c *Command) finish(ctx context.Context, files Files, cfg *settings.Config, update *Update, mistakes likelyMistakes) error {
	if c.DryRun {
		if text := preflight.DescribeTakenPort(cfg.Shares...); text != "" {
			c.printLabelled("WARNING", text)
		}
		c.warnOfGatewayLimits(cfg)
		printServerSetups(c.Out, c.serverSetups)
		return nil
	}
	if c.Force {
		if isDone, err := c.reloadAfterUpdate(ctx, update); isDone {
			c.warnOfGatewayLimits(cfg)
			return err
		}
	}
	return c.checkAndStart(ctx, files.Daemons(), mistakes)
}

// makeFilesAndUpdate returns an update only with --force.
func (c *Command) makeFilesAndUpdate(ctx context.Context, m *Machine) (Files, []checks.Remark, *Update, error) {
	files, remarks, err := c.makeFiles(ctx, m)
	if err != nil || !c.Force {
		return files, remarks, nil, err
	}
	update, err := c.planUpdate(files)
	if err != nil {
		return nil, nil, nil, err
	}
	return update.Files, remarks, update, nil
}

func (c *Command) makeFiles(ctx context.Context, m *Machine) (Files, []checks.Remark, error) {
	if c.Import {
		offer, err := Import(c.In)
		if err != nil {
			return nil, nil, err
		}
		if !c.Force && offer.isPresentWithNames(c.configDir()) {
			// An import that is repeated after an upgrade must not find its own files in the way.
			offer.Portable = nil
		}
		files, notes := offer.Choose(ctx, m, c.configDir())
		if !c.Force {
			files.keepPortableForms(c.configDir())
		}
		return files, append(newNotes(notes...), m.compareWithOwnConfig(ctx, files, c.configDir(), offer.Priorities...)...), nil
	}
	p, files, err := c.planFiles(ctx, m)
	if err != nil {
		return nil, nil, err
	}
	c.trimmedAddrs = p.trimmedAddrs
	c.oldProgram = p.oldProgram
	c.inputsDigest = p.inputsDigest
	// The dialog may have chosen a conversion. Its real servers are set up already.
	c.ConvertFrom = cmp.Or(c.ConvertFrom, p.ConvertFrom)
	if len(p.Servers) > 0 {
		c.serverSetups = p.listServerSetups()
	}
	if len(p.virtualAddrs) > 0 {
		c.firstService = p.virtualAddrs[max(0, slices.IndexFunc(p.virtualAddrs, virtualAddr.hasPort))]
	}
	if !c.Force && !c.DryRun {
		if earlier, reason := c.findEarlierFiles(ctx, m, p, files); earlier != nil {
			notes := newNotes(reason + "; --force adds today's settings, and --dry_run shows them")
			return earlier, append(notes, p.warnOfEarlierMode(earlier)...), nil
		}
	}
	return files, p.sortedRemarks(), nil
}

func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	if !ok {
		return false
	}
	_, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS)
	return err == nil
}
