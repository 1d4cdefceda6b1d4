package setup

import (
	"cmp"
	"context"

	"saru/internal/command/configdir"
	"saru/internal/command/setup/decide"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/read"
	"saru/internal/command/setup/render"
	"saru/internal/command/setup/request"
	"saru/internal/command/setup/spec"
	"saru/internal/command/setup/write"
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
	cluster, files, err := c.renderRequest(ctx, m, c.Request)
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
