package syncd

import (
	"errors"

	"saru/ipvs"
)

// readTable is like Kernel.Entries, but unreadable lines are not an error. It
// returns them, and status warns until a scan has none.
func (e *Engine) readTable(pace func() error, fn func(*Entry)) (skipped *ipvs.UnreadableError, err error) {
	if err := e.kernel.Entries(pace, fn); err != nil && !errors.As(err, &skipped) {
		return nil, err
	}
	e.skipped.Store(skipped)
	return skipped, nil
}

// excuse keeps the entries of unreadable lines from being taken for ended. It reports
// whether it could identify them all.
func (a *audit) excuse(skipped *ipvs.UnreadableError) bool {
	if skipped == nil {
		return true
	}
	for _, k := range skipped.Keys {
		a.seen.add(&k)
		if k.Client.Port() == 0 { // only its state shows whether it is a template
			k.Template = !k.Template
			a.seen.add(&k)
		}
	}
	return len(skipped.Keys) == skipped.Lines
}
