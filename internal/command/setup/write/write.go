// Package write puts the files into place, unless those of an earlier version may stay, or --force would
// replace files that work by a likely mistake.
package write

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	checks "saru/internal/checkd/settings"
	"saru/internal/command/activate"
	"saru/internal/command/configdir"
	"saru/internal/command/push"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/spec"
	"saru/internal/config"
	"saru/internal/saru/preflight"
	"saru/internal/saru/settings"
	"saru/internal/seal"
	mirror "saru/internal/syncd/settings"
)

// Files puts the files and their drop-in into place, or prints them in a dry run. update is nil
// without --force. InputsDigest is "" for an import. It is also recorded for files that stay, so that
// the next change of the inputs is noticed.
func Files(ctx context.Context, o request.Options, m *machine.Machine, out request.Printer, files configdir.Files, update *configdir.Update, inputsDigest string) (err error) {
	// The new files may name another socket.
	runsSaru := slices.Contains(configdir.FindRunningDaemons(o.ConfigPath).Names(), "saru")
	var written []string
	if o.Force {
		written, err = applyUpdate(o, out, update)
	} else if !o.DryRun {
		written, err = files.Write(ctx, m.Loader, o.ConfigDir())
	}
	if err != nil {
		return err
	}
	if !o.DryRun {
		if err := configdir.Restrict(o.ConfigDir()); err != nil {
			out.PrintLabelled("note", configdir.DescribeRestrictError(err))
		}
	}
	if !o.DryRun && !runsSaru {
		// The mark of an earlier migration would keep [legacy] closed during a new one.
		marks, _ := filepath.Glob(mirror.LegacyMarkPrefix() + "*")
		for _, mark := range marks {
			os.Remove(mark)
		}
	}
	recordInputs(o, inputsDigest, files)
	if hasChanged := len(written) > 0 || o.Force && len(update.Removed) > 0; o.Import && !o.DryRun && hasChanged {
		// Without the record, the next push only asks for --force.
		_ = push.RecordImport(o.ConfigDir())
	}
	printFiles(o, out, files, written)
	hasNewDropIn, err := activate.LiftSandbox(ctx, out, files, !o.DryRun && o.ConfigPath == settings.DefaultPath, out.IsBrief)
	if hasNewDropIn && runsSaru {
		out.PrintLabelled("systemd", "NEEDS A RESTART: the running saru keeps its sandbox, in which your scripts may fail")
	}
	return err
}

// PlanUpdate refuses to change the key of daemons that run. A director that is stopped takes the
// imported key, which is how it rejoins after a change of the key that it has missed.
func PlanUpdate(o request.Options, files configdir.Files) (*configdir.Update, error) {
	u, err := configdir.PlanUpdate(o.ConfigDir(), files)
	if err != nil {
		return nil, err
	}
	u.Running = configdir.FindRunningDaemons(o.ConfigPath)
	change := u.CompareKeys()
	if change == configdir.KeyStays || slices.Contains(o.Ignore, request.MistakeKey) || len(u.Running) == 0 {
		return u, nil
	}
	cause := "another key, so the files may be another cluster's"
	if change == configdir.KeyRotates {
		cause = "the key file of another round of a change of the key; finish that change first"
	}
	return nil, configdir.NotWrittenError{Reason: config.Invalidf("this director runs with %s (to take the new key anyway, stop the daemons first, or add --ignore %s)", cause, request.MistakeKey)}
}

// applyUpdate prints what becomes of the old files, and returns the names of the files that it wrote.
func applyUpdate(o request.Options, out request.Printer, u *configdir.Update) (written []string, _ error) {
	if o.DryRun {
		for _, name := range u.Replaced {
			out.PrintLabelled("would replace", filepath.Join(o.ConfigDir(), name))
		}
		for _, name := range u.Removed {
			out.PrintLabelled("would remove", filepath.Join(o.ConfigDir(), name))
		}
	} else {
		if err := u.Apply(); err != nil {
			return nil, err
		}
		written = slices.Concat(u.Added, u.Replaced)
		for _, name := range slices.Concat(u.Replaced, u.Removed) {
			out.PrintLabelled("saved", filepath.Join(o.ConfigDir(), name+configdir.OldSuffix))
		}
		for _, name := range u.Removed {
			out.PrintLabelled("removed", filepath.Join(o.ConfigDir(), name)+", which the new files do not include")
		}
	}
	if len(u.KeptSettings) > 0 {
		out.PrintLabelled("note", "this director keeps its own "+strings.Join(u.KeptSettings, ", "))
	}
	return written, nil
}

// printFiles names the files, or shows them in a dry run.
func printFiles(o request.Options, out request.Printer, files configdir.Files, written []string) {
	if out.IsBrief && len(written) == len(files) {
		out.PrintLabelled("wrote", strings.Join(written, ", ")+" in "+o.ConfigDir())
		return
	}
	for _, name := range files.Names() {
		switch path := filepath.Join(o.ConfigDir(), name); {
		case slices.Contains(written, name):
			out.PrintLabelled("wrote", path)
		case !o.DryRun:
			out.PrintLabelled("kept", path)
		case name != configdir.KeyFile:
			fmt.Fprintf(out, "==> %s <==\n%s\n", path, files[name])
		}
	}
}

// NoteLeftovers names the files of an earlier run that this one neither needs nor removes.
func NoteLeftovers(o request.Options, m *machine.Machine, out request.Printer, files configdir.Files) {
	for _, name := range []string{configdir.CheckdFile, configdir.SyncdFile} {
		if path := filepath.Join(o.ConfigDir(), name); files[name] == nil && !o.Force && m.HasFile(path) {
			out.PrintLabelled("note", path+" is not part of this setup, but --export would copy it; remove it unless you need it")
		}
	}
}

// Mistakes has the cause and the remedy of each mistake that --ignore does not name, or "".
//
// They are only likely: a router may send an address to any interface, and the key may be copied
// afterwards. Such lines gave working clusters in 0.2.0, so each mistake becomes a task. Only
// --force stops at one, because it would replace files that may work.
type Mistakes struct {
	wrongInterface, WrongKey string
	// TrimmedAddrs has the values of --address of which only the address is taken.
	trimmedAddrs []string
	// newWrongInterface is a wrong interface that --force would write, and that saru.toml does not have yet.
	newWrongInterface string
}

// FindMistakes finds out whether the files name the wrong interface, and whether the other
// directors run with another key. cfg is the result of Files.Check, and has a throwaway key.
func FindMistakes(ctx context.Context, o request.Options, files configdir.Files, cfg *settings.Config, trimmedAddrs []string) (found Mistakes) {
	found.trimmedAddrs = trimmedAddrs
	if !slices.Contains(o.Ignore, request.MistakeInterface) {
		found.wrongInterface = preflight.DescribeWrongInterface(ctx, cfg.Shares)
	}
	if found.wrongInterface != "" && o.Force {
		var accepted []*settings.Share
		// A missing or broken file vouches for no address.
		if present, err := settings.Read(o.ConfigPath); err == nil {
			accepted = present.Shares
		}
		found.newWrongInterface = preflight.DescribeWrongInterface(ctx, cfg.Shares, accepted...)
	}
	if slices.Contains(o.Ignore, request.MistakeKey) {
		return found
	}
	if keys := surveyKeys(ctx, o, files, cfg.Shares[0]); !keys.IsServing {
		found.WrongKey = keys.DescribeWrongKey(o.StartDaemons)
	}
	return found
}

// surveyKeys looks only at the first share, since all shares have one key.
func surveyKeys(ctx context.Context, o request.Options, files configdir.Files, first *settings.Share) preflight.KeySurvey {
	key := files[configdir.KeyFile]
	if key == nil {
		have, err := configdir.Read(o.ConfigDir())
		if err != nil {
			// A dry run works without the right to read the key, and Files.Write reports the error.
			return preflight.KeySurvey{}
		}
		key = have[configdir.KeyFile]
	}
	// Without a key file init makes a new key, which no peer can have, so the throwaway key gives
	// the same result.
	if key != nil {
		var err error
		if first.Keys, err = seal.ParseKeyring(key); err != nil {
			// Files.Write reports the error.
			return preflight.KeySurvey{}
		}
	}
	return preflight.SurveyKeys(ctx, first)
}

// Refuse returns an error for the first mistake at which --force stops, or nil if there is none.
func (m Mistakes) Refuse() error {
	const format = "%s (to go on anyway, add --ignore %s)"
	if m.newWrongInterface != "" {
		return configdir.NotWrittenError{Reason: config.Invalidf(format, m.newWrongInterface, request.MistakeInterface)}
	}
	if m.WrongKey != "" {
		return configdir.NotWrittenError{Reason: config.Invalidf(format, m.WrongKey, request.MistakeKey)}
	}
	return nil
}

// ListTasks returns a remark for each mistake. flags is what the corrected line needs besides.
func (m Mistakes) ListTasks(isImport bool) (tasks []checks.Remark) {
	for _, text := range m.trimmedAddrs {
		tasks = append(tasks, spec.NewTaskf("--address", "of %s only the address is taken; to name a port, write it as in 10.9.0.100:80 or 10.9.0.100:53/udp, and add --force", text))
	}
	if m.wrongInterface != "" {
		how := "run init again with that --interface, and with --force"
		if isImport {
			how = "edit this file"
		}
		tasks = append(tasks, spec.NewTaskf(configdir.SaruFile, "%s: %s. If a router sends the address to the present interface, change nothing",
			m.wrongInterface, how))
	}
	if m.WrongKey != "" {
		tasks = append(tasks, spec.NewTaskf(configdir.KeyFile, "%s", m.WrongKey))
	}
	return tasks
}
