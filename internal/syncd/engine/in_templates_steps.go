package engine

import (
	"sync"
	"time"

	"saru/conntable"
)

const (
	// templatesEvery is how often replacements advance.
	templatesEvery = time.Second
	// templateGone is how long to wait for a deleted template to vanish. Retries wait
	// twice as long but no longer, because the client has no template meanwhile.
	templateGone = 3 * time.Second
	// templateTries bounds the attempts. The pause between them starts at
	// templateGone and doubles.
	templateTries = 5
	// templateDone is how long a replacement is remembered. The kernel keeps a
	// template that has a connection for 60 s despite a deletion, and reports it
	// again when it should have expired (ip_vs_conn.c, ip_vs_conn_expire).
	templateDone = time.Minute
	// maxTemplates bounds the concurrent replacements. After a director was cut off,
	// all its clients may have another real server. The excess waits for an audit.
	maxTemplates = 1 << 16
)

// templates tracks templates whose real server differs between kernel and mirror,
// because two directors scheduled the same client. The kernel never changes an
// existing template's real server. So a replacement has three steps: delete, wait,
// inject. The audit checks the result, and starts again if needed.
type templates struct {
	mu        sync.Mutex
	replaced  map[conntable.Key]*replacement
	conflicts uint64
	left      uint64 // conflicts skipped because of maxTemplates
}

type replacement struct {
	old      conntable.Connection
	deleted  time.Time // zero: not yet
	injected time.Time // when the new one was injected; zero: not yet
	tries    int       // failed attempts
}

// again restarts the replacement if the kernel still has the old template long
// after the injection. Either a record was lost, or a slow kernel got the new
// template before the old one expired.
func (r *replacement) again(old conntable.Connection, now time.Time) {
	if !r.injected.IsZero() && r.tries+1 < templateTries && now.Sub(r.injected) >= templateGone<<r.tries {
		*r = replacement{old: old, tries: r.tries + 1}
	}
}

// postpone retries a template's deletion at the next turn.
func (t *templates) postpone(k conntable.Key) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.replaced[k]; r != nil {
		r.deleted = time.Time{}
	}
}

// forget ends a replacement.
func (t *templates) forget(k conntable.Key) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.replaced, k)
}

// turn returns which templates are now to be deleted, and which to be
// injected.
func (t *templates) turn(now time.Time) (doomed []conntable.Connection, due []conntable.Key) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for k, r := range t.replaced {
		switch {
		case r.deleted.IsZero():
			r.deleted = now
			doomed = append(doomed, r.old)
		case r.injected.IsZero() && now.Sub(r.deleted) >= min(templateGone<<r.tries, 2*templateGone):
			r.injected = now
			due = append(due, k)
		case !r.injected.IsZero() && now.Sub(r.injected) >= templateDone:
			delete(t.replaced, k)
		}
	}
	return doomed, due
}

// counts returns how many templates conflicted, and how many of these were skipped.
func (t *templates) counts() (conflicts, left uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.conflicts, t.left
}

// start begins to replace old, or retries a replacement that failed.
func (t *templates) start(old conntable.Connection) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.replaced[old.Key]; r != nil {
		r.again(old, time.Now())
		return
	}
	t.conflicts++
	if len(t.replaced) >= maxTemplates {
		t.left++
		return
	}
	if t.replaced == nil {
		t.replaced = map[conntable.Key]*replacement{}
	}
	t.replaced[old.Key] = &replacement{old: old}
}

// pending reports whether k's old template is not gone yet.
func (t *templates) pending(k *conntable.Key) bool {
	if !k.Template {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.replaced[*k]
	return r != nil && r.injected.IsZero()
}
