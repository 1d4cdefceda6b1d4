package checkd

import (
	"saru/internal/checkd/cluster/core"
	"saru/internal/checkd/loader"
)

// keepalived runs a file that lacks a brace or an included file, so checkd starts with one too.
// But a copy that was cut short looks the same. Such a file therefore never changes a table that
// checkd has written, neither at a reload nor at a restart.

// refuseIncomplete returns an error if conf may be incomplete, and would change the table.
func (f *stateFile) refuseIncomplete(conf *loader.LoadedConfig) error {
	if s := f.get(); len(s.OwnedServices) == 0 || s.IncompleteDigest != 0 && s.IncompleteDigest == incompleteDigestOf(conf) {
		return nil
	}
	return conf.IncompleteErr
}

// recordCompleteness lets refuseIncomplete accept conf again.
func (f *stateFile) recordCompleteness(conf *loader.LoadedConfig) {
	if digest := incompleteDigestOf(conf); digest != f.get().IncompleteDigest {
		f.update(func(s *savedState) { s.IncompleteDigest = digest })
	}
}

func incompleteDigestOf(conf *loader.LoadedConfig) uint64 {
	if conf.IncompleteErr == nil {
		return 0
	}
	return core.ConfigDigest(&conf.Config)
}
