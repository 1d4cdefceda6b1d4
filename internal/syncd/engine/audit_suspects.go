package engine

import "saru/conntable"

// maxSuspects bounds the entries remembered from one pass to the next. Further
// ones wait for a later pass.
const maxSuspects = 1 << 16

// suspects counts the consecutive passes in which a key was suspect.
type suspects struct {
	before, now map[conntable.Key]int
}

func newSuspects() *suspects { return &suspects{now: map[conntable.Key]int{}} }

// turn begins a pass.
func (s *suspects) turn() { s.before, s.now = s.now, map[conntable.Key]int{} }

// again records k for this pass, and returns its count.
func (s *suspects) again(k *conntable.Key) int {
	n := s.before[*k] + 1
	if len(s.now) < maxSuspects {
		s.now[*k] = n
	}
	return n
}
