package engine

import (
	"time"

	"saru/internal/syncd/source"
)

// noteSleep ages the mirror by the time for which this machine was suspended. Its
// timers stood still, and other directors served on.
func (e *Engine) noteSleep() {
	if slept := e.sleep.SinceLastCall(); slept > 0 {
		now := time.Now()
		e.table.NoteSuspend(slept)
		e.woke.Store(&now)
		e.log.Warn("this machine was suspended: connections have that much less time left", "for", slept)
	}
}

// sleptThrough reports whether the kernel's entry k may have been idle since before
// this machine was suspended. Its deadline is then too late by the length of the
// suspension, and must not be announced.
func (e *Engine) sleptThrough(k *source.Entry) bool {
	woke := e.woke.Load()
	return woke != nil && k.Timeout-k.Remaining >= time.Since(*woke)
}
