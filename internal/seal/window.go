package seal

const (
	windowWords = 16
	// windowSize is how many sequence numbers a datagram may lag behind the newest one. The
	// method is that of RFC 6479.
	windowSize = (windowWords - 1) * 64
)

// A replayWindow remembers which sequence numbers of one sender were accepted. The
// zero value is ready; sequence number 0 is never accepted.
type replayWindow struct {
	newest uint64
	ring   [windowWords]uint64
}

// isFresh reports whether accept would accept seq.
func (w *replayWindow) isFresh(seq uint64) bool {
	if seq == 0 || (w.newest > windowSize && seq <= w.newest-windowSize) {
		return false
	}
	return seq > w.newest || w.ring[seq/64%windowWords]&(1<<(seq%64)) == 0
}

// accept marks seq as seen, and reports whether it was fresh.
func (w *replayWindow) accept(seq uint64) bool {
	if !w.isFresh(seq) {
		return false
	}
	if seq > w.newest {
		cur, next := w.newest/64, seq/64
		for i := cur + 1; i <= next && i <= cur+windowWords; i++ {
			w.ring[i%windowWords] = 0
		}
		w.newest = seq
	}
	w.ring[seq/64%windowWords] |= 1 << (seq % 64)
	return true
}
