package setup

import (
	"bufio"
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

	"saru/internal/base/printable"
	checks "saru/internal/checkd/settings"
	"saru/internal/command/configdir"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/read/keepalived"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/spec"
	"saru/internal/command/setup/start"
	"saru/internal/command/setup/transfer"
	"saru/internal/command/setup/write"
	"saru/internal/config"
	"saru/internal/saru/settings"
)

// A Command is one call of 'saru init', with its flags and its standard input and output.
type Command struct {
	request.Request
	request.Options
	In  io.Reader
	Out io.Writer

	// dialog is nil unless In is a terminal.
	dialog *request.Dialog
}

// A draft is the files before they are written.
type draft struct {
	files   configdir.Files
	remarks []checks.Remark
	// cluster is zero for an import.
	cluster spec.Cluster
	// update is nil without --force.
	update *configdir.Update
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
	m, err := machine.Inspect()
	if err != nil {
		return err
	}
	if c.Export {
		err = transfer.Export(c.Out, c.ConfigDir(), keepalived.ReadPriorities(m))
	} else {
		err = c.configure(ctx, m)
	}
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w; run it as root", err)
	}
	return err
}

func (c *Command) checkFlags() error {
	switch hasRequest := !reflect.ValueOf(c.Request).IsZero(); {
	case filepath.Base(c.ConfigPath) != configdir.SaruFile:
		return config.Invalidf("--config %q: name a file %s; the other files go beside it", c.ConfigPath, configdir.SaruFile)
	case slices.ContainsFunc(c.Ignore, func(what string) bool { return what != request.MistakeInterface && what != request.MistakeKey }):
		return config.Invalidf("--ignore %q: name %s, %s or both", c.Ignore.String(), request.MistakeInterface, request.MistakeKey)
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

// configure makes or imports the files, writes them, and starts the daemons or says how to.
func (c *Command) configure(ctx context.Context, m *machine.Machine) error {
	if isTerminal(c.In) {
		c.dialog = &request.Dialog{In: bufio.NewReader(c.In), Out: c.Out}
	}
	d, err := c.makeDraft(ctx, m)
	if err != nil {
		return err
	}
	out := request.Printer{Writer: c.Out, IsBrief: c.IsConversion() && !c.IsVerbose}

	var mistakes write.Mistakes
	cfg, err := d.files.Check(ctx, m.Loader, c.ConfigDir())
	if err == nil {
		mistakes = write.FindMistakes(ctx, c.Options, d.files, cfg, d.cluster.TrimmedAddrs)
	}
	if err == nil && c.Force {
		err = mistakes.Refuse()
	}
	if err != nil {
		if c.Import {
			// What differs on this director is the likely cause.
			out.PrintRemarks(d.remarks)
		}
		return err
	}
	if c.Import {
		d.remarks = append(d.remarks, transfer.DescribeMissingReferences(ctx, d.files, m.Loader, c.ConfigDir(), cfg)...)
	}

	if err := write.Files(ctx, c.Options, m, out, d.files, d.update, d.cluster.InputsDigest); err != nil {
		return err
	}
	hasOpenTasks := c.IsConversion() && len(spec.SelectRemarks(d.remarks, checks.RemarkTask)) > 0
	remarks := append(d.remarks, mistakes.ListTasks(c.Import)...)
	if c.IsConversion() || c.Import {
		// The tasks come last, where they cannot scroll away.
		defer out.PrintRemarks(spec.SelectRemarks(remarks, checks.RemarkTask))
		remarks = spec.SelectRemarks(remarks, checks.RemarkNote, checks.RemarkDetail)
	}
	out.PrintRemarks(remarks)
	write.NoteLeftovers(c.Options, m, out, d.files)

	s := start.Step{Options: c.Options, Out: out, Cluster: d.cluster, HasWrongKey: mistakes.WrongKey != "", HasOpenTasks: hasOpenTasks}
	if err := s.Run(ctx, d.files, cfg, d.update); err != nil || c.Import {
		return err
	}
	start.PrintRouterSetup(out, cfg.Shares)
	return nil
}

// makeDraft takes the steps that change nothing.
func (c *Command) makeDraft(ctx context.Context, m *machine.Machine) (d draft, err error) {
	if c.Import {
		d.files, d.remarks, err = transfer.Import(ctx, m, c.In, c.Options)
	} else {
		d, err = c.generate(ctx, m)
	}
	if err != nil || !c.Force {
		return d, err
	}
	if d.update, err = write.PlanUpdate(c.Options, d.files); err == nil {
		d.files = d.update.Files
	}
	return d, err
}

func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	if !ok {
		return false
	}
	_, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS)
	return err == nil
}

// Keepalived lets 'saru push' do with this director's keepalived.conf what an export and an import do.
// If the machine cannot be inspected, nothing is compared.
type Keepalived struct{}

// ReadPriorities returns what the other directors need for Compare.
func (Keepalived) ReadPriorities() []configdir.VRRPPriority {
	m, err := machine.Inspect()
	if err != nil {
		return nil
	}
	return keepalived.ReadPriorities(m)
}

// Compare returns what differs in the files that another director has sent for dir.
func (Keepalived) Compare(ctx context.Context, files configdir.Files, dir string, sent []configdir.VRRPPriority) []string {
	m, err := machine.Inspect()
	if err != nil {
		return nil
	}
	return printable.Strings(transfer.CompareWithOwnConfig(ctx, m, files, dir, sent...))
}
