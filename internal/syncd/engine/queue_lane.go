package engine

import "saru/conntable"

// A lane is first in, first out.
type lane struct {
	refs   []conntable.Ref
	pushed uint64
	taken  uint64
	done   uint64
}

func (l *lane) push(ref conntable.Ref) {
	l.refs = append(l.refs, ref)
	l.pushed++
}

// take moves up to n references to the end of buf.
func (l *lane) take(buf []conntable.Ref, n int) []conntable.Ref {
	n = min(n, len(l.refs))
	buf = append(buf, l.refs[:n]...)
	l.taken += uint64(n)
	rest := l.refs[n:]
	if len(rest) <= n {
		// Move a short rest to the front, to reuse the buffer. Moving a long one every
		// time would take quadratic time.
		rest = l.refs[:copy(l.refs, rest)]
	}
	l.refs = rest
	return buf
}

// finish marks up to n of those taken as done, and returns how many.
func (l *lane) finish(n uint64) uint64 {
	n = min(n, l.taken-l.done)
	l.done += n
	return n
}

// prune drops entries that no longer wait. upTo holds positions in the lane,
// ascending, and is adjusted to match.
func (l *lane) prune(waits func(conntable.Ref) bool, upTo []*uint64) {
	refs := l.refs
	l.refs = refs[:0]
	for i, ref := range refs {
		for len(upTo) > 0 && *upTo[0] <= l.taken+uint64(i) {
			*upTo[0] = min(*upTo[0], l.taken+uint64(len(l.refs)))
			upTo = upTo[1:]
		}
		if waits(ref) {
			l.refs = append(l.refs, ref)
		}
	}
	l.pushed = l.taken + uint64(len(l.refs))
	for _, p := range upTo {
		*p = min(*p, l.pushed)
	}
}
