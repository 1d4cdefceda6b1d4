package seal

const (
	replayWindowWords = 16
	// replayWindowSize is how many sequence numbers a datagram may lag behind the newest one. The
	// method is that of RFC 6479.
	replayWindowSize = (replayWindowWords - 1) * 64
)

// A replayWindow remembers which sequence numbers of one sender were accepted. The
// zero value is ready; sequence number 0 is never accepted.
type replayWindow struct {
	highestSeq uint64
	seenBits   [replayWindowWords]uint64
}

// isFresh reports whether seq has not been seen yet and is not too old. It changes nothing.
func (w *replayWindow) isFresh(seq uint64) bool {
	if seq == 0 || (w.highestSeq > replayWindowSize && seq <= w.highestSeq-replayWindowSize) {
		return false
	}
	return seq > w.highestSeq || w.seenBits[seq/64%replayWindowWords]&(1<<(seq%64)) == 0
}

// accept marks seq as seen, and reports whether it was fresh.
func (w *replayWindow) accept(seq uint64) bool {
	if !w.isFresh(seq) {
		return false
	}
	if seq > w.highestSeq {
		cur, next := w.highestSeq/64, seq/64
		for i := cur + 1; i <= next && i <= cur+replayWindowWords; i++ {
			w.seenBits[i%replayWindowWords] = 0
		}
		w.highestSeq = seq
	}
	w.seenBits[seq/64%replayWindowWords] |= 1 << (seq % 64)
	return true
}
