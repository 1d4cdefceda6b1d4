package push

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"

	"saru/internal/base/input"
	"saru/internal/command/activate"
	"saru/internal/command/configdir"
	"saru/internal/command/reload"
	"saru/internal/command/ssh"
	"saru/internal/config"
	"saru/internal/saru/settings"
)

// A Command is one call of 'saru push'.
type Command struct {
	// ConfigPath is the path of saru.toml, on all directors.
	ConfigPath string
	// SSH is the value of --ssh.
	SSH string
	// Hosts names the other directors for ssh. Without any, they are those of cluster.join.
	Hosts         []string
	Start, DryRun bool
	// Force replaces the files of a push that this director has missed, and a director's own edits.
	Force bool
	// NoUndo changes all directors at once, and judges nothing.
	NoUndo bool

	OldConfig OldConfig

	// Out gets the report. A question goes to Err, and its answer comes from In.
	In       io.Reader
	Out, Err io.Writer
}

// An OldConfig is this director's keepalived.conf, which only 'saru init' can convert. A new director
// compares it with the files that it gets, because those may have been made without it.
type OldConfig interface {
	ReadPriorities() []configdir.VRRPPriority
	Compare(ctx context.Context, files configdir.Files, dir string, sent []configdir.VRRPPriority) (notes []string)
}

// A director is this director or another one, with what has happened to it so far.
type director struct {
	host    string
	isLocal bool
	// plan is the reply to the validation, and differences follow from its snapshot.
	plan        reply
	differences []difference
	// before is from the time before the first reload. It is nil if the director is not judged.
	before, latest *observation
	// hasNewFiles is set once the write has been answered, and isWriteInDoubt if it has not.
	hasNewFiles, isWriteInDoubt bool
	isReloaded, isStarted       bool
	// hasKilledPush means that an earlier attempt has changed this director already.
	hasKilledPush bool
	// keepsEdit means that the source has its edited files again after an undo.
	keepsEdit bool
	// outcome has the clauses about the reload and the start.
	outcome              []string
	failure, undoFailure string
}

func (d *director) runsSaru() bool { return slices.Contains(d.plan.Running, "saru") }

// canBeJudged reports whether a reload of this director says anything about the change.
func (d *director) canBeJudged() bool { return d.before != nil && len(d.differences) > 0 }

// A run is the state of a Command after its flags and files were accepted.
type run struct {
	*Command
	ssh       *ssh.Client
	source    *source
	journal   *journal
	directors []*director
	// reach is what the edit can affect.
	reach reach
	// isUndoing is set while an undo restores and reloads.
	isUndoing bool
}

// Run pushes, and prints a line for each director.
func (c *Command) Run(ctx context.Context) (err error) {
	if c.ConfigPath, err = filepath.Abs(c.ConfigPath); err != nil {
		return err
	}
	if err := c.checkFlags(); err != nil {
		return err
	}
	r := &run{Command: c}
	if r.journal, err = openJournal(filepath.Dir(c.ConfigPath), c.Out, c.DryRun); err != nil {
		return err
	}
	defer func() { r.journal.close(err) }()
	if r.source, err = readSource(ctx, c.ConfigPath, c.OldConfig); errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w; run it as root", err)
	} else if err != nil {
		return err
	}
	// readSource has validated each file, but not whether they fit together.
	plan, err := reload.Prepare(ctx, c.ConfigPath)
	if err != nil {
		return err
	}
	if text := r.source.newWrongInterface; text != "" && !c.NoUndo {
		// The harm would come only with the restart, when no push watches.
		return config.Invalidf("nothing was changed: %s; if that is intended, add --no_undo", text)
	}
	plan.PrintWarning(c.Out)
	r.source.offer.WillStart, r.source.offer.OverwritesNewer = c.Start, c.Force
	hosts := c.Hosts
	if len(hosts) == 0 {
		hosts = r.source.peers
	}
	r.directors = []*director{{host: r.source.addr, isLocal: true}}
	for _, host := range hosts {
		if !slices.ContainsFunc(r.directors, func(d *director) bool { return d.host == host }) {
			r.directors = append(r.directors, &director{host: host})
		}
	}
	if len(r.directors) > 1 {
		if r.ssh, err = ssh.NewClient(c.SSH); err != nil {
			return err
		}
		defer r.ssh.Close()
		// A snapshot has two versions of the files.
		r.ssh.OutputLimit = 2 * input.MaxExportSize
	}
	return r.takeSteps(ctx)
}

func (c *Command) checkFlags() error {
	if filepath.Base(c.ConfigPath) != filepath.Base(settings.DefaultPath) {
		return config.Invalidf("--config %q: name a file saru.toml; the other files are beside it", c.ConfigPath)
	}
	if c.Start && c.ConfigPath != settings.DefaultPath {
		return config.Invalidf("--start: the services read %s; leave out --config, or start the daemons yourself", settings.DefaultPath)
	}
	for _, host := range c.Hosts {
		if err := ssh.CheckHost(host); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) takeSteps(ctx context.Context) error {
	r.validateAll(ctx)
	if ctx.Err() != nil {
		return errors.New("interrupted; nothing was changed")
	}
	r.refuseUnrecordedEdits()
	r.completeSnapshots()
	r.resumeOrigins()
	if len(r.listFailed()) > 0 {
		r.printLines(describeReadiness)
		r.printDifferences(r.selectDirectors(func(d *director) bool { return d.plan.HasNewerFiles }))
		return r.explainRefusal()
	}
	if err := r.refuseRemovalOfReadyDirector(ctx); err != nil && !r.NoUndo {
		return err
	}
	if err := r.confirmRemovalOfBusyAddresses(ctx); err != nil {
		return err
	}
	if err := r.confirmRemovalOfNextHops(ctx); err != nil {
		return err
	}
	if r.DryRun {
		r.printLines(r.describePlan)
		r.printLeftOut()
		r.printDifferences(r.directors)
		r.printRejectedEdits()
		return nil
	}
	return r.rollOut(ctx)
}

// testAfterStart ends with init's test, which a first director could not complete alone.
func (r *run) testAfterStart(ctx context.Context) {
	directors := slices.DeleteFunc(slices.Clone(r.directors), func(d *director) bool { return d.plan.IsWitness })
	if r.Start && slices.ContainsFunc(directors, func(d *director) bool { return len(d.plan.Stopped) > 0 }) {
		fmt.Fprintln(r.Out)
		activate.AwaitFirstRequest(ctx, r.Out, r.source.config, len(directors))
	}
}

// validateAll asks every director, so that one push shows all obstacles. It drops a director that
// was named twice, such as this one by its host name.
func (r *run) validateAll(ctx context.Context) {
	var distinct []*director
	for _, d := range r.directors {
		d.plan = r.ask(ctx, d, stepValidate)
		if !d.plan.KnowsUndo && !d.plan.isLost && !d.plan.IsWitness && ctx.Err() == nil {
			r.completeOlderPlan(ctx, d)
		}
		if d.failure != "" || !slices.ContainsFunc(distinct, func(o *director) bool { return o.plan.Addr == d.plan.Addr }) {
			distinct = append(distinct, d)
		}
	}
	r.directors = distinct
}

// refuseUnrecordedEdits protects the directors that cannot tell their own edits, because they run
// 0.6.0 without a history, or 0.3.0. Their files may differ for good reasons, so only a clear case counts.
func (r *run) refuseUnrecordedEdits() {
	inForce := r.source.listFilesInForce()
	if r.Force || inForce.Digest() == r.source.files.Digest() {
		// After a reload here, a key that the edit has removed would look like the others' own.
		return
	}
	earlier := readHistory(filepath.Dir(r.ConfigPath))
	for _, d := range r.directors[1:] {
		s := d.plan.Snapshot
		if d.failure != "" || s == nil || len(d.plan.Written) == 0 {
			continue
		}
		digest := s.Previous.Digest()
		isKnown := s.History.knows(digest) || r.source.offer.History.knows(digest)
		isUpToDate := d.runsSaru() && len(earlier.listMissedBy(s.History)) == 0
		losesValues := isUpToDate && losesOwnValues(r.source.loaded, r.source.files, s)
		if !isKnown && (losesValues || losesOwnSettings(inForce.WithOwnSettingsOf(s.Previous), s.Previous, s.Next)) {
			d.failure = "it has " + ownEditText
			d.plan.HasNewerFiles = true
		}
	}
}

// selectDirectors leaves witnesses out.
func (r *run) selectDirectors(isWanted func(*director) bool) []*director {
	return slices.DeleteFunc(slices.Clone(r.directors), func(d *director) bool { return d.plan.IsWitness || !isWanted(d) })
}

func (r *run) listFailed() (hosts []string) {
	for _, d := range r.directors {
		if d.failure != "" {
			hosts = append(hosts, d.host)
		}
	}
	return hosts
}
