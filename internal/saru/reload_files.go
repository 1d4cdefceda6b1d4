package saru

import (
	"context"
	"slices"

	"saru/internal/config"
	"saru/internal/daemon/filewatch"
	"saru/internal/saru/preflight"
	"saru/internal/saru/settings"
)

// readConfig reads the file for a running daemon, which must never take the defaults for it.
func (p *process) readConfig(inForce []*settings.Share) (*settings.Config, error) {
	cfg, err := settings.Reread(p.ConfigPath, inForce)
	if err != nil {
		return nil, err
	}
	return cfg, cfg.File.RefuseBlank(p.ConfigPath)
}

// validateFiles returns the error that the next start would find in the files.
func (p *process) validateFiles(_ context.Context, files filewatch.Stamps) error {
	// The file may name users and routing tables.
	files.Add("/etc/passwd", "/etc/group", "/etc/iproute2/rt_tables")
	var f struct{ Cluster settings.ClusterSection }
	if text, err := config.ReadFile(p.ConfigPath); err == nil && config.Peek(text, &f) {
		files.Add(f.Cluster.KeyFile)
	}
	cfg, err := p.readConfig(nil)
	if err != nil {
		return err
	}
	for _, next := range cfg.Shares {
		// The probes are costly, and a running share shows that they would pass.
		isProven := slices.ContainsFunc(p.shares, func(sh *share) bool { return needSameKernel(sh.settings(), next) })
		if isProven {
			continue
		}
		if err := preflight.CheckKernel(next); err != nil {
			return err
		}
	}
	return nil
}

func needSameKernel(a, b *settings.Share) bool {
	x, y := &a.File.Share, &b.File.Share
	return x.Backend == y.Backend && x.XDP == y.XDP && x.Mode == y.Mode && x.LocalOn == y.LocalOn && (x.Inside == nil) == (y.Inside == nil)
}
