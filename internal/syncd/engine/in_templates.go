package engine

import (
	"time"

	"saru/conntable"
)

// replaceTemplate starts to replace the kernel's template old with the mirror's.
func (e *Engine) replaceTemplate(old conntable.Connection) {
	e.templates.start(old)
}

// replacingTemplate reports whether k's injection must wait until the old template
// is gone.
func (e *Engine) replacingTemplate(k *conntable.Key) bool {
	return e.templates.pending(k)
}

// replaceTemplates advances all pending replacements.
func (e *Engine) replaceTemplates() {
	doomed, due := e.templates.turn(time.Now())
	for i := range doomed {
		if !e.outdated(&doomed[i]) {
			e.templates.forget(doomed[i].Key)
			continue
		}
		if err := e.delete(doomed[i]); err != nil {
			e.refused.Add(1)
			e.templates.postpone(doomed[i].Key)
		}
	}
	for i := range due {
		e.queueForKernel(&due[i])
	}
}

// outdated reports whether a peer's record in the mirror still contradicts the
// kernel's template c. Meanwhile a packet may have arrived, or this director may
// have become the owner of a template that it made itself.
func (e *Engine) outdated(c *conntable.Connection) bool {
	var r conntable.Record
	injected := c.Flags&conntable.FlagSync != 0
	return e.table.Lookup(c.Key, &r) && !r.Deleted && !e.isOurs(r.Version) && (injected || !e.servedHere(&r)) && r.Dest != c.Dest
}
