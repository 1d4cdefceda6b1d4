package setup

import (
	"context"
	"path/filepath"
	"slices"

	"saru/internal/saru/preflight"
	"saru/internal/saru/settings"
	"saru/internal/seal"
)

// This file is for a further director, on which the operator runs init with the first director's
// flags, and puts the cluster's key before or afterwards. With those flags 0.2.0 wrote mode flood
// and no path check.

// These are the values of Request.floodReason.
const (
	floodLikeOthers = "as on the running directors"
	floodAsIn020    = "which these flags gave in 0.2.0, so the switch must flood frames to an unknown MAC; if it does not, add --mode auto --force"
)

// withModeFlood returns r with the defaults of 0.2.0.
func (r Request) withModeFlood(reason string) Request {
	r.floodReason, r.omitsPathCheck = reason, true
	return r
}

// renderRequest describes the cluster of a request, and returns its files.
func (c *Command) renderRequest(ctx context.Context, m *Machine, r Request) (*clusterSpec, Files, error) {
	p, err := planCluster(ctx, m, r, c.dialog, c.configDir())
	if err != nil {
		return nil, nil, err
	}
	files, err := p.render(c.configDir())
	if err != nil {
		return nil, nil, err
	}
	if !runsSaruThatNeedsNames(ctx, c.configDir()) {
		files = p.makePortable(files)
	}
	return p, files, nil
}

// planFiles describes the cluster and returns its files, which fit the directors that run already.
func (c *Command) planFiles(ctx context.Context, m *Machine) (*clusterSpec, Files, error) {
	p, files, err := c.renderRequest(ctx, m, c.Request)
	if err != nil || !c.isAutoByDefault(m, files) || !m.hasFile(filepath.Join(c.configDir(), keyFileName)) {
		return p, files, err
	}
	if c.hearsFloodingDirector(ctx, m, files) {
		return c.renderRequest(ctx, m, c.withModeFlood(floodLikeOthers))
	}
	p.addRemarkf(saruFileName, "the key was here already, and the mode is auto; if the other directors' files name no mode, add --mode flood --force")
	return p, files, nil
}

// isAutoByDefault reports whether the files have mode auto, although neither a flag nor a present
// file asks for it.
func (c *Command) isAutoByDefault(m *Machine, files Files) bool {
	mode, _ := readMode(files[saruFileName])
	_, hasOwnFile := readPresentMode(m, c.configDir())
	return !c.Import && c.Mode == "" && mode == settings.ModeAuto.String() && !hasOwnFile
}

// findFloodReason returns why a line with such mistakes needs mode flood instead of auto, or "".
func findFloodReason(mistakes likelyMistakes, cfg *settings.Config) string {
	if mistakes.wrongKey != "" {
		i := slices.IndexFunc(cfg.Shares, (*settings.Share).HasAddresses)
		if i >= 0 && preflight.HearsFloodingDirectorWithAnyKey(cfg.Shares[i]) {
			return floodLikeOthers
		}
		return ""
	}
	if mistakes.mayJoinOldCluster {
		return floodAsIn020
	}
	return ""
}

// chooseCorrectionFlags returns the flags with which a corrected line replaces files by those that
// it gives on a new director. --force alone would keep a mode flood that only the mistake has caused.
func (c *Command) chooseCorrectionFlags(ctx context.Context, m *Machine, files Files, mistakes likelyMistakes) string {
	if mode, _ := readMode(files[saruFileName]); mode != "" || c.Import || !mistakes.mayJoinOldCluster {
		return "--force"
	}
	r := c.Request
	r.floodReason = ""
	r.ignoresPresentMode = true
	// Without files there is no mode, and --force alone is safe.
	_, fresh, _ := c.renderRequest(ctx, m, r)
	if mode, _ := readMode(fresh[saruFileName]); mode == settings.ModeAuto.String() {
		return "--mode auto --force (all directors need the same mode)"
	}
	return "--force"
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
