package saru

import (
	"context"

	"saru/internal/config"
	"saru/internal/eventlog"
	"saru/internal/saru/settings"
	"saru/internal/seal"
)

// reloadKeys applies the keys of cfg to all shares at once, and gives cfg the process's keyring in
// place of its own. After an error nothing has changed.
func (p *process) reloadKeys(ctx context.Context, cfg *settings.Config) (hasChanged bool, _ error) {
	next := cfg.Shares[0].Keys
	if cfg.File.Cluster.KeyFile == "" && p.keys.Fingerprints().File == "" {
		// A node without a key file draws a random key whenever the configuration is read.
		next = p.keys
	}
	if !next.HasSameSeed(p.keys) {
		return false, config.Invalidf("cluster.key_file %q has another seed, which decides each client's bucket: "+
			"add the line 'seed KEY' with the key that was the seed or the first line so far (fingerprint %s); "+
			"if the new seed is intended, restart the daemons", cfg.File.Cluster.KeyFile, p.keys.Fingerprints().Seed)
	}
	for _, sh := range p.shares {
		if err := sh.checkNextKeys(ctx, next); err != nil {
			return false, err
		}
	}
	if hasChanged = p.keys.Replace(next); hasChanged {
		p.logKeyChange()
	}
	for _, s := range cfg.Shares {
		s.UseKeys(p.keys)
	}
	return hasChanged, nil
}

// checkNextKeys returns an error if next would cut the share off from a member.
func (sh *share) checkNextKeys(ctx context.Context, next *seal.Keyring) error {
	if rs := sh.loadRunningShare(); rs != nil {
		return rs.gossip.CheckNextKeys(ctx, next)
	}
	return nil
}

// logKeyChange logs the keys in force, and keeps them as an event of the first share.
func (p *process) logKeyChange() {
	keys := p.keys.Fingerprints()
	p.Log.Info("the keys have changed", "keys", keys)
	if rs := p.shares[0].loadRunningShare(); rs != nil {
		rs.events.Note(eventlog.KindSettings, "the key is %v", keys)
	}
}

// loadRunningShare returns nil while the share waits or restarts. The result may be closed at any
// time, so the caller must not use its engine or its kernel state.
func (sh *share) loadRunningShare() *runningShare {
	sh.runningMu.RLock()
	defer sh.runningMu.RUnlock()
	return sh.running
}
