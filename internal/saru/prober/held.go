package prober

import "saru/partition"

// held records a director's open buckets over the last seconds.
type held struct {
	now    partition.Set
	before []partition.Set // one a second, the latest last, settledFor at most
	mac    [6]byte         // that its frames come from
}

// since returns the buckets that have been open for so many seconds.
func (h *held) since(seconds int) (s partition.Set) {
	if len(h.before) < seconds {
		return s
	}
	s = h.now
	for _, b := range h.before[len(h.before)-seconds:] {
		s = s.Intersect(b)
	}
	return s
}
