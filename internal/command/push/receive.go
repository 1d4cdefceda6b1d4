package push

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"saru/internal/base/input"
	"saru/internal/base/printable"
	"saru/internal/command/activate"
	"saru/internal/command/configdir"
	"saru/internal/command/reload"
	"saru/internal/config"
	"saru/internal/daemon/cli"
	"saru/internal/daemon/control"
	"saru/internal/saru/preflight"
	"saru/internal/saru/settings"
)

// Receive takes one step of another director's push. configPath is the absolute path of saru.toml.
// A refusal is a part of the reply, and no error.
func Receive(ctx context.Context, configPath string, old OldConfig, in io.Reader, out io.Writer) error {
	text, err := input.ReadAll(in, "the input", input.MaxExportSize)
	if err != nil {
		return config.Invalidf("%w", err)
	}
	var req request
	if json.Unmarshal(text, &req) != nil || !req.HasOnlyKnownFiles() {
		return config.Invalidf("the input is not a whole request of 'saru push'")
	}
	fmt.Fprint(out, replyPrefix)
	return json.NewEncoder(out).Encode(takeStep(ctx, configPath, old, req))
}

func takeStep(ctx context.Context, configPath string, old OldConfig, req request) reply {
	r := receiver{configPath: configPath, dir: filepath.Dir(configPath), oldConfig: old, request: req, reply: reply{KnowsUndo: true}}
	var err error
	switch req.Step {
	case stepValidate:
		_, err = r.validate(ctx)
	case stepWrite:
		err = r.write(ctx)
	case stepReload:
		err = r.reload(ctx)
	case stepStart:
		err = activate.StartDaemons(ctx)
	case stepObserve:
		r.reply.Observation, err = observe(ctx, configPath)
	case stepRestore:
		err = r.restore()
	default:
		err = fmt.Errorf("its saru does not know the step %.20q; upgrade it", req.Step)
	}
	if notWritten, is := errors.AsType[configdir.NotWrittenError](err); is {
		// The source says what was written where.
		err = notWritten.Reason
	}
	if err != nil {
		r.reply.Refusal = err.Error()
	}
	if errors.Is(err, fs.ErrPermission) {
		r.reply.Refusal += "; log in as root, or add sudo as in --ssh 'ssh admin@{} sudo'"
	}
	return r.reply
}

// A receiver is one step on one director.
type receiver struct {
	configPath, dir string
	oldConfig       OldConfig
	request         request
	reply           reply
}

// validate fills in the reply. The update is nil for a witness.
func (r *receiver) validate(ctx context.Context) (*configdir.Update, error) {
	if r.request.Files["saru.toml"] == nil {
		return nil, errors.New("the request has no saru.toml")
	}
	l := configdir.NewLoader()
	files, notes := r.request.Choose(ctx, r.dir)
	hasStandIn, err := r.chooseKey(files)
	if err != nil {
		return nil, err
	}
	u, err := configdir.PlanUpdate(r.dir, files)
	if errors.Is(err, configdir.ErrWitness) {
		return nil, r.describeWitness()
	} else if err != nil {
		return nil, err
	}
	if r.request.isForSource && len(u.Added)+len(u.Replaced)+len(u.Removed) > 0 {
		return nil, errors.New("its files were edited during the push")
	}
	if err := r.requireSameKeys(u, hasStandIn); err != nil {
		return nil, err
	}
	u.Running = configdir.FindRunningDaemons(r.configPath)
	if err := requireCurrentDaemon(ctx, u.Running); err != nil {
		return nil, err
	}
	cfg, err := u.Files.Check(ctx, l, r.dir)
	if err != nil {
		return nil, err
	}
	references, err := u.Files.ListReferences(ctx, l, r.dir, cfg)
	if err != nil {
		return nil, err
	}
	if err := r.compareReferences(references); err != nil {
		return nil, err
	}
	if err := r.requireRightInterfaces(ctx, cfg); err != nil {
		return nil, err
	}
	if r.request.Step == stepValidate && r.request.RecordsDigests {
		r.takeSnapshot(ctx, u)
		r.reply.StrandedClients, r.reply.RemovedNextHops = findRemovals(ctx, u.Running, cfg)
	}
	if err := r.requireNoNewerFiles(u); err != nil {
		return nil, err
	}
	r.reply.Addr = cfg.Shares[0].BindAddr.Addr().String()
	r.reply.Written = slices.Concat(u.Added, u.Replaced)
	r.reply.Removed = u.Removed
	r.reply.KeptSettings = u.KeptSettings
	r.reply.Running = u.Running.Names()
	r.reply.Stopped = slices.DeleteFunc(u.Files.Daemons(), func(name string) bool { return slices.Contains(r.reply.Running, name) })
	r.reply.Notes = slices.Concat(r.reply.Notes, notes, u.DescribeRemovedDaemons())
	if u.Present()["saru.toml"] == nil {
		r.reply.Notes = append(r.reply.Notes, r.oldConfig.Compare(ctx, u.Files, r.dir, r.request.Priorities)...)
	}
	return u, nil
}

// describeWitness names the settings that a witness must have in common with the directors, if
// they differ.
func (r *receiver) describeWitness() error {
	own, err := settings.Read(r.configPath)
	if err != nil {
		return err
	}
	r.reply.IsWitness, r.reply.Addr = true, own.Shares[0].BindAddr.Addr().String()
	var offered struct{ Cluster settings.ClusterSection }
	config.Peek(r.request.Files["saru.toml"], &offered)
	addIfDifferent := func(key string, own, offered []string) {
		if !slices.Equal(slices.Sorted(slices.Values(own)), slices.Sorted(slices.Values(offered))) {
			r.reply.Notes = append(r.reply.Notes, fmt.Sprintf("its %s differs: edit it there, and run 'saru reload'", key))
		}
	}
	addOwnEntry := func(join []string) []string {
		return slices.Compact(slices.Sorted(slices.Values(append(slices.Clone(join), r.reply.Addr))))
	}
	addIfDifferent("cluster.join", addOwnEntry(own.File.Cluster.JoinAddrs), addOwnEntry(offered.Cluster.JoinAddrs))
	addIfDifferent("cluster.voters", own.File.Cluster.Voters, offered.Cluster.Voters)
	return nil
}

// takeSnapshot records what an undo needs. A file that is in place already, as on the source, changes
// with the reload, so its previous version is the daemon's.
func (r *receiver) takeSnapshot(ctx context.Context, u *configdir.Update) {
	s := &snapshot{Previous: u.Present(), Next: u.Files.WithoutKey(), History: readHistory(r.dir)}
	for name, text := range readLoadedFiles(ctx, r.dir, u.Running) {
		if slices.Equal(s.Previous[name], s.Next[name]) {
			s.Previous[name] = text
		}
	}
	r.reply.Snapshot = s
}

// requireNoNewerFiles refuses to replace files from a push that the source has missed, as it does
// while it is down, and files that were edited here. Files count as edited unless a push or an import
// has brought them, or the source has had them too.
func (r *receiver) requireNoNewerFiles(u *configdir.Update) error {
	present := u.Present()
	differing := slices.DeleteFunc(slices.Concat(u.Replaced, u.Removed), func(name string) bool { return name == configdir.KeyFile })
	// A push repairs a file that is not even TOML.
	isAnyValid := slices.ContainsFunc(differing, func(name string) bool { return config.Peek(present[name], new(map[string]any)) })
	own, digest := readHistory(r.dir), present.Digest()
	missed := own.listMissedBy(r.request.History)
	isKnownToSource := r.request.History.knows(digest)
	var err error
	switch names := strings.Join(differing, " and "); {
	case len(differing) == 0 || r.request.OverwritesNewer:
	case r.request.IsFirst && isKnownToSource:
		// The source has imported these very files.
	case len(missed) > 0:
		err = fmt.Errorf("it has another %s, and a push from %s that this director has missed", names, strings.Join(missed, " and "))
	case isAnyValid && r.request.RecordsDigests && !isKnownToSource && !own.knows(digest):
		err = fmt.Errorf("it has another %s, and %s", names, ownEditText)
	}
	r.reply.HasNewerFiles = err != nil
	return err
}

const ownEditText = "an edit of its own that the push would delete"

// requireCurrentDaemon refuses a director whose package was upgraded without a restart. Its saru may
// not know the keys that the new program accepts.
func requireCurrentDaemon(ctx context.Context, running configdir.RunningDaemons) error {
	ctx, cancel := context.WithTimeout(ctx, cli.RequestTimeout)
	defer cancel()
	for _, d := range running {
		// A GET reloads nothing: a daemon that has the route refuses the method.
		if d.Name == "saru" && control.IsUnknownRoute(control.NewClient(d.Socket).Get(ctx, "/reload", new(struct{}))) {
			return errors.New("its running saru is 0.2.0 or older; finish the upgrade there with 'systemctl restart saru.target'")
		}
	}
	return nil
}

// compareReferences refuses a director that lacks a file which the source has. A file that both
// lack is only named, since a reload accepts that too.
func (r *receiver) compareReferences(own []configdir.Reference) error {
	var missing, different []string
	for _, ref := range own {
		source := configdir.Reference{IsMissing: true, Digest: ref.Digest}
		if i, isKnown := slices.BinarySearchFunc(r.request.References, ref.Path, func(s configdir.Reference, path string) int { return strings.Compare(s.Path, path) }); isKnown {
			source = r.request.References[i]
		}
		switch {
		case ref.IsMissing && source.IsMissing:
			r.reply.Notes = append(r.reply.Notes, ref.DescribeMissing())
		case ref.IsMissing:
			missing = append(missing, ref.Name())
		case ref.Digest != source.Digest:
			different = append(different, ref.Name())
		}
	}
	r.reply.Notes = printable.Abbreviate(r.reply.Notes)
	switch {
	case len(missing) > 0:
		return fmt.Errorf("it lacks %s, which the configuration names; a push copies no such files, so copy them first", printable.JoinAbbreviated(missing))
	case len(different) > 0:
		return fmt.Errorf("its %s differs; a push does not copy that file, so copy it first", strings.Join(different, ", "))
	}
	return nil
}

// requireRightInterfaces refuses an interface that seems wrong, unless the operator has accepted
// that before, on the source or on this director.
func (r *receiver) requireRightInterfaces(ctx context.Context, cfg *settings.Config) error {
	text := preflight.DescribeWrongInterface(ctx, cfg.Shares)
	if text == "" || r.request.HasWrongInterface {
		return nil
	}
	if present, err := settings.Read(r.configPath); err == nil && preflight.DescribeWrongInterface(ctx, present.Shares) != "" {
		return nil
	}
	return fmt.Errorf("%s; %s", text, settings.AdviceForDifferentNames)
}

// write validates again, because the director may have changed since the first step.
func (r *receiver) write(ctx context.Context) error {
	if !r.request.isForSource && isPushing(r.dir) {
		return errors.New("it is making a push of its own")
	}
	u, err := r.validate(ctx)
	if u == nil {
		return err
	}
	if err := u.Apply(); err != nil {
		r.reply.Written, r.reply.Removed = nil, nil
		return err
	}
	if r.request.isForSource {
		if err := u.KeepCopies(readLoadedFiles(ctx, r.dir, u.Running)); err != nil {
			r.reply.Notes = append(r.reply.Notes, "cannot keep the previous files: "+err.Error())
		}
	}
	if err := configdir.Restrict(r.dir); err != nil {
		r.reply.Notes = append(r.reply.Notes, configdir.DescribeRestrictError(err))
	}
	// The history follows the files, so that a crash cannot make old files count as new.
	next := history{}
	maps.Copy(next, r.request.History)
	next.addVersions(u.Files.Digest())
	if err := next.write(r.dir); err != nil {
		return err
	}
	notes, isNew, err := activate.InstallDropIn(ctx, u.Files, r.dir)
	r.reply.Notes = append(r.reply.Notes, notes...)
	if err != nil {
		return err
	}
	r.reply.HasNewDropIn = isNew
	if !r.request.WillStart || slices.Contains(r.reply.Running, "saru") {
		return nil
	}
	cfg, err := settings.ReadAndRequirePrerequisites(r.configPath)
	if err == nil {
		err = preflight.Check(ctx, io.Discard, cfg)
	}
	if err != nil {
		return fmt.Errorf("it cannot start: %w; 'saru check' there has more", err)
	}
	return nil
}

// restore validates nothing, since the director has had these files before.
func (r *receiver) restore() error {
	u, err := configdir.PlanUndo(r.dir, r.request.Files)
	if err != nil {
		return err
	}
	if r.request.isForSource {
		// The operator may have gone on editing.
		r.reply.Snapshot = &snapshot{Previous: u.Present()}
	} else if digest := u.Present().Digest(); digest != r.request.Pushed && digest != u.Files.Digest() {
		return errors.New("somebody else has changed its files meanwhile")
	}
	if err := u.Apply(); err != nil {
		return err
	}
	if r.request.isForSource {
		r.reply.Rejected = u.ListCopies()
	} else {
		u.RemoveCopies()
	}
	return r.request.History.write(r.dir)
}

// reload notes what each daemon has changed, and names those without a change together.
func (r *receiver) reload(ctx context.Context) error {
	outcomes, err := activate.ReloadDaemons(ctx, r.configPath, r.request.Running)
	var unchanged []string
	for _, o := range outcomes {
		switch {
		case o.State == reload.NotRunning:
			// The source names the stopped daemons.
		case o.State == reload.Reloaded && len(o.Changes)+len(o.Pending)+len(o.RestartKeys) == 0:
			unchanged = append(unchanged, o.Daemon)
		case o.Reason == "" || o.Reason != outcomes.Worst().Reason:
			// The refusal has the reason of the worst outcome already.
			r.reply.Notes = append(r.reply.Notes, o.Daemon+" "+o.Text())
		}
	}
	if len(unchanged) > 0 {
		r.reply.Notes = append(r.reply.Notes, strings.Join(unchanged, ", ")+" reloaded")
	}
	return err
}
