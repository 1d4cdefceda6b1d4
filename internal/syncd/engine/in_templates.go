package engine

import (
	"sync"
	"time"

	"saru/conntable"
)

const (
	// replaceStepInterval is how often replacements advance.
	replaceStepInterval = time.Second
	// templateDeleteWait is how long to wait for a deleted template to vanish. Retries wait
	// twice as long but no longer, because the client has no template meanwhile.
	templateDeleteWait = 3 * time.Second
	// maxReplaceAttempts bounds the attempts. The pause between them starts at
	// templateDeleteWait and doubles.
	maxReplaceAttempts = 5
	// replacementRetention is how long a replacement is remembered. The kernel keeps a
	// template that has a connection for 60 s despite a deletion, and reports it
	// again when it should have expired (ip_vs_conn.c, ip_vs_conn_expire).
	replacementRetention = time.Minute
	// maxReplacements bounds the concurrent replacements. After a director was cut off,
	// all its clients may have another real server. The excess waits for an audit.
	maxReplacements = 1 << 16
)

// A templateReplacer tracks templates whose real server differs between kernel and mirror,
// because two directors scheduled the same client. The kernel never changes an existing
// template's real server. So a replacement has three steps: delete, wait, inject. The audit
// checks the result, and starts again if needed.
type templateReplacer struct {
	mu           sync.Mutex
	replacements map[conntable.Key]*templateReplacement
	conflicts    uint64
	// skipped counts the conflicts that were ignored because of maxReplacements.
	skipped uint64
}

type templateReplacement struct {
	old conntable.Connection
	// deletedAt is when the old template was deleted, or zero before that.
	deletedAt time.Time
	// injectedAt is when the new template was injected, or zero before that.
	injectedAt     time.Time
	failedAttempts int
}

// restartIfDue restarts the replacement if the kernel still has the old template long
// after the injection. Either a record was lost, or a slow kernel got the new
// template before the old one expired.
func (r *templateReplacement) restartIfDue(old conntable.Connection, now time.Time) {
	if !r.injectedAt.IsZero() && r.failedAttempts+1 < maxReplaceAttempts && now.Sub(r.injectedAt) >= templateDeleteWait<<r.failedAttempts {
		*r = templateReplacement{old: old, failedAttempts: r.failedAttempts + 1}
	}
}

// retryDeletion makes the next call of advance return the template for deletion again.
func (t *templateReplacer) retryDeletion(k conntable.Key) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.replacements[k]; r != nil {
		r.deletedAt = time.Time{}
	}
}

// forget ends a replacement.
func (t *templateReplacer) forget(k conntable.Key) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.replacements, k)
}

// advance moves all replacements on, and returns the templates that are now to be deleted and
// to be injected.
func (t *templateReplacer) advance(now time.Time) (toDelete []conntable.Connection, toInject []conntable.Key) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for k, r := range t.replacements {
		switch {
		case r.deletedAt.IsZero():
			r.deletedAt = now
			toDelete = append(toDelete, r.old)
		case r.injectedAt.IsZero() && now.Sub(r.deletedAt) >= min(templateDeleteWait<<r.failedAttempts, 2*templateDeleteWait):
			r.injectedAt = now
			toInject = append(toInject, k)
		case !r.injectedAt.IsZero() && now.Sub(r.injectedAt) >= replacementRetention:
			delete(t.replacements, k)
		}
	}
	return toDelete, toInject
}

// counts returns how many templates conflicted, and how many of these were skipped.
func (t *templateReplacer) counts() (conflicts, skipped uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.conflicts, t.skipped
}

// start begins to replace old, or retries a replacement that failed.
func (t *templateReplacer) start(old conntable.Connection) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.replacements[old.Key]; r != nil {
		r.restartIfDue(old, time.Now())
		return
	}
	t.conflicts++
	if len(t.replacements) >= maxReplacements {
		t.skipped++
		return
	}
	if t.replacements == nil {
		t.replacements = map[conntable.Key]*templateReplacement{}
	}
	t.replacements[old.Key] = &templateReplacement{old: old}
}

// isPending reports whether k's old template is not gone yet.
func (t *templateReplacer) isPending(k *conntable.Key) bool {
	if !k.Template {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.replacements[*k]
	return r != nil && r.injectedAt.IsZero()
}

// replaceTemplate starts to replace the kernel's template old with the mirror's.
func (e *Engine) replaceTemplate(old conntable.Connection) {
	e.templates.start(old)
}

// isReplacingTemplate reports whether k's injection must wait until the old template
// is gone.
func (e *Engine) isReplacingTemplate(k *conntable.Key) bool {
	return e.templates.isPending(k)
}

// advanceReplacements advances all pending replacements.
func (e *Engine) advanceReplacements() {
	toDelete, toInject := e.templates.advance(time.Now())
	for i := range toDelete {
		if !e.isOutdatedTemplate(&toDelete[i]) {
			e.templates.forget(toDelete[i].Key)
			continue
		}
		if err := e.deleteFromKernel(toDelete[i]); err != nil {
			e.kernelErrors.Add(1)
			e.templates.retryDeletion(toDelete[i].Key)
		}
	}
	for i := range toInject {
		e.queueForKernel(&toInject[i])
	}
}

// isOutdatedTemplate reports whether a peer's record in the mirror still contradicts the
// kernel's template c. Meanwhile a packet may have arrived, or this director may
// have become the owner of a template that it made itself.
func (e *Engine) isOutdatedTemplate(c *conntable.Connection) bool {
	var r conntable.Record
	injected := c.Flags&conntable.FlagSync != 0
	return e.table.Lookup(c.Key, &r) && !r.Deleted && !e.isFromThisRun(r.Version) && (injected || !e.isServedHere(&r)) && r.Dest != c.Dest
}
