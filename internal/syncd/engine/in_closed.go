package engine

import (
	"slices"
	"time"

	"saru/conntable"
)

// isLongClosed reports whether r is of a TCP connection that was closed before any window that is
// still open began. A move brings very many such records (handover_closed.go).
func isLongClosed(r *conntable.Record) bool {
	return r.Timeout-r.Remaining > time.Second && !r.Deleted && isClosedTCP(&r.Connection)
}

// dropReplacedByHeldConns removes the records of long closed connections whose port a held
// connection uses again. The mirror does not know that one yet, and an injection would close it.
func (e *Engine) dropReplacedByHeldConns(recs []conntable.Record) []conntable.Record {
	w := &e.window
	if !w.isOpen() {
		return recs
	}
	if e.isReplacedByKey == nil {
		e.isReplacedByKey = map[conntable.Key]bool{}
	}
	isReplaced := e.isReplacedByKey
	defer clear(isReplaced)
	for i := range recs {
		if isLongClosed(&recs[i]) {
			isReplaced[recs[i].Key] = false
		}
	}
	if len(isReplaced) == 0 {
		return recs
	}
	w.mu.Lock()
	for key := range w.held.keys {
		if _, ok := isReplaced[key]; ok {
			isReplaced[key] = true
		}
	}
	w.mu.Unlock()
	return slices.DeleteFunc(recs, func(r conntable.Record) bool { return isReplaced[r.Key] })
}
