package setup

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"

	"saru/internal/command/configdir"
	"saru/internal/command/setup/decide"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/read"
	"saru/internal/command/setup/render"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/spec"
	"saru/internal/command/setup/write"
	"saru/internal/saru/preflight"
	"saru/internal/saru/settings"
	"saru/internal/seal"
)

// Plan reads and decides, for files in dir. It repeats the questions whose answers were wrong.
func Plan(ctx context.Context, m *machine.Machine, r request.Request, d *request.Dialog, dir string) (c spec.Cluster, _ error) {
	for {
		answered, src, err := read.Sources(ctx, m, r, d)
		if err == nil {
			c, err = decide.Cluster(ctx, m, answered, src, d, dir)
		}
		if ctx.Err() != nil || !d.ForgetWrongAnswers(err) {
			return c, err
		}
	}
}

// generate makes the files for the request, or keeps those that an earlier version has made for it.
func (c *Command) generate(ctx context.Context, m *machine.Machine) (draft, error) {
	c.WantsNewFiles = c.Force || c.DryRun
	cluster, files, err := c.planFiles(ctx, m)
	if err != nil {
		return draft{}, err
	}
	// The dialog may have chosen a conversion.
	c.ConvertFrom = cmp.Or(c.ConvertFrom, cluster.ConvertFrom)
	if !c.WantsNewFiles {
		if earlier, reason := write.FindEarlierFiles(ctx, c.Options, m, &c.Request, cluster, files); earlier != nil {
			notes := spec.NewNotes(reason + "; --force adds today's settings, and --dry_run shows them")
			return draft{files: earlier, remarks: notes, cluster: cluster}, nil
		}
	}
	return draft{files: files, remarks: cluster.Source.SortedRemarks(), cluster: cluster}, nil
}

// A further director may get the first one's flags, and the cluster's key before or afterwards. With those
// flags 0.2.0 wrote mode flood and no path check. These are the values of Request.FloodReason.
const (
	floodLikeOthers = "as on the running directors"
	floodAsIn020    = "which these flags gave in 0.2.0, so the switch must flood frames to an unknown MAC; if it does not, add --mode auto --force"
)

// renderRequest describes the cluster of a request, and returns its files.
func (c *Command) renderRequest(ctx context.Context, m *machine.Machine, r request.Request) (spec.Cluster, configdir.Files, error) {
	cluster, err := Plan(ctx, m, r, c.dialog, c.ConfigDir())
	if err != nil {
		return cluster, nil, err
	}
	files, err := render.Files(cluster, c.ConfigDir())
	if err != nil {
		return cluster, nil, err
	}
	if !configdir.RunsSaruThatNeedsNames(ctx, c.ConfigDir()) {
		files = render.MakePortable(cluster, files)
	}
	return cluster, files, nil
}

// planFiles describes the cluster and returns its files, which fit the directors that run already.
func (c *Command) planFiles(ctx context.Context, m *machine.Machine) (spec.Cluster, configdir.Files, error) {
	cluster, files, err := c.renderRequest(ctx, m, c.Request)
	if err != nil || !c.isAutoByDefault(m, files) || !m.HasFile(filepath.Join(c.ConfigDir(), configdir.KeyFile)) {
		return cluster, files, err
	}
	if c.hearsFloodingDirector(ctx, m, files) {
		r := c.Request
		r.FloodReason = floodLikeOthers
		return c.renderRequest(ctx, m, r)
	}
	cluster.Remarkf(spec.InSaruFile, "the key was here already, and the mode is auto; if the other directors' files name no mode, add --mode flood --force")
	return cluster, files, nil
}

// isAutoByDefault reports whether the files have mode auto, although neither a flag nor a present
// file asks for it.
func (c *Command) isAutoByDefault(m *machine.Machine, files configdir.Files) bool {
	mode, _ := files.ReadMode()
	_, hasOwnFile := m.ReadPresentFiles(c.ConfigDir()).ReadMode()
	return !c.Import && c.Mode == "" && mode == settings.ModeAuto.String() && !hasOwnFile
}

// findFloodReason returns why a line with such mistakes needs mode flood instead of auto, or "".
func findFloodReason(mistakes write.Mistakes, cfg *settings.Config) string {
	if mistakes.WrongKey != "" {
		i := slices.IndexFunc(cfg.Shares, (*settings.Share).HasAddresses)
		if i >= 0 && preflight.HearsFloodingDirectorWithAnyKey(cfg.Shares[i]) {
			return floodLikeOthers
		}
		return ""
	}
	if mistakes.MayJoinOldCluster {
		return floodAsIn020
	}
	return ""
}

// chooseCorrectionFlags returns the flags with which a corrected line replaces files by those that
// it gives on a new director. --force alone would keep a mode flood that only the mistake has caused.
func (c *Command) chooseCorrectionFlags(ctx context.Context, m *machine.Machine, files configdir.Files, mistakes write.Mistakes) string {
	if mode, _ := files.ReadMode(); mode != settings.ModeFlood.String() || c.Import || !mistakes.MayJoinOldCluster {
		return "--force"
	}
	r := c.Request
	r.FloodReason = ""
	r.IgnoresPresentMode = true
	// Without files there is no mode, and --force alone is safe.
	_, fresh, _ := c.renderRequest(ctx, m, r)
	if mode, _ := fresh.ReadMode(); mode == settings.ModeAuto.String() {
		return "--mode auto --force (all directors need the same mode)"
	}
	return "--force"
}

// hearsFloodingDirector listens with the folder's key. The later steps report what is wrong with
// the files or the key.
func (c *Command) hearsFloodingDirector(ctx context.Context, m *machine.Machine, files configdir.Files) bool {
	cfg, err := files.Check(ctx, m.Loader, c.ConfigDir())
	if err != nil {
		return false
	}
	keys, err := seal.LoadKeyring(filepath.Join(c.ConfigDir(), configdir.KeyFile))
	i := slices.IndexFunc(cfg.Shares, (*settings.Share).HasAddresses)
	if err != nil || i < 0 {
		return false
	}
	cfg.Shares[i].Keys = keys
	return preflight.HearsFloodingDirector(cfg.Shares[i])
}
