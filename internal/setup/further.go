package setup

import (
	"context"
	"path/filepath"
	"slices"

	"saru/internal/saru/preflight"
	"saru/internal/saru/settings"
	"saru/internal/seal"
)

// This file is for a further director, on which the operator has put the cluster's key and runs
// init with the first director's flags. With those flags 0.2.0 wrote mode flood and no path check.

// planFiles describes the cluster and returns its files, which fit the directors that run already.
func (c *Command) planFiles(ctx context.Context, m *Machine, d *Dialog) (*clusterSpec, Files, error) {
	plan := func(r Request) (*clusterSpec, Files, error) {
		p, err := planCluster(ctx, m, r, d, c.configDir())
		if err != nil {
			return nil, nil, err
		}
		files, err := p.render(c.configDir())
		return p, files, err
	}
	r := c.Request
	p, files, err := plan(r)
	if err != nil || r.Mode != "" || p.Mode != settings.ModeAuto.String() {
		return p, files, err
	}
	_, hasOwnFile := readPresentMode(m, c.configDir())
	if hasOwnFile || !m.hasFile(filepath.Join(c.configDir(), keyFileName)) {
		return p, files, nil
	}
	if r.joinsOlderCluster = c.hearsFloodingDirector(ctx, m, files); r.joinsOlderCluster {
		return plan(r)
	}
	p.addRemarkf(saruFileName, "the key was here already, and the mode is auto; if the other directors' files name no mode, add --mode flood --force")
	return p, files, nil
}

// hearsFloodingDirector listens with the folder's key. The later steps report what is wrong with
// the files or the key.
func (c *Command) hearsFloodingDirector(ctx context.Context, m *Machine, files Files) bool {
	cfg, err := files.Check(ctx, m, c.configDir())
	if err != nil {
		return false
	}
	keys, err := seal.LoadKeyring(filepath.Join(c.configDir(), keyFileName))
	i := slices.IndexFunc(cfg.Shares, (*settings.Share).HasAddresses)
	if err != nil || i < 0 {
		return false
	}
	cfg.Shares[i].Keys = keys
	return preflight.HearsFloodingDirector(cfg.Shares[i])
}
