package engine

import (
	"slices"

	"saru/membership"
)

// A takeoverDetector finds the moment at which the master must replace a former master's MAC in the
// hosts' caches. That can wait while the former master serves, because it still forwards.
// A director with a lossy link may lead for moments, and must not draw the others' clients to that link.
type takeoverDetector struct {
	wasMaster bool
	// formerMasters are the other directors that have led and still serve.
	formerMasters []string
}

// update reports whether the director named self has just taken over.
func (d *takeoverDetector) update(self, master string, serving []string) bool {
	hasNoPredecessor := !d.wasMaster && len(d.formerMasters) == 0
	d.wasMaster = master == self
	countBefore := len(d.formerMasters)
	d.formerMasters = slices.DeleteFunc(d.formerMasters, func(name string) bool { return !slices.Contains(serving, name) })
	if master == self {
		return hasNoPredecessor || len(d.formerMasters) < countBefore
	}
	if master != "" && !slices.Contains(d.formerMasters, master) {
		d.formerMasters = append(d.formerMasters, master)
	}
	return false
}

// detectTakeover reads the core's state, because the events of a new lead come only at the next tick.
// The first announcements would have left by then. In mode single, hosts need not know the master.
func (e *Engine) detectTakeover(hasEvents bool) bool {
	hasChanged := hasEvents || e.IsMaster() != e.takeoverDetector.wasMaster
	if e.isSingleMode || !hasChanged {
		return false
	}
	snapshot := e.core.Snapshot(e.now())
	// A deaf director stays ready, but has no holding.
	holdings := e.core.AppendHoldings(nil)
	var serving []string
	for _, m := range snapshot.Members {
		hasHolding := slices.ContainsFunc(holdings, func(h membership.Holding) bool { return h.Name == m.Name })
		if hasHolding && m.State == membership.Ready.String() && !m.RefusesBuckets {
			serving = append(serving, m.Name)
		}
	}
	return e.takeoverDetector.update(e.coreConfig.Node, snapshot.Master, serving)
}
