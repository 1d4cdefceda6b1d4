package advertise

import "time"

// cutOffDelay is how long the signs of a cut must have lasted, or have been gone. It outlasts
// another director's outdated report, so that directors which are all cut off keep their routes.
const cutOffDelay = 6 * time.Second

// ReasonCutOff is the reason of a director whose syncd is cut off.
const ReasonCutOff = "syncd hears none of the other directors, and so lacks their connections"

// A CutOffWatch decides whether this director's syncd is cut off from peers that live. syncd alone
// cannot tell that from their death. The zero value is ready.
type CutOffWatch struct {
	isCutOff bool
	// doubtedSince is when the signs began to contradict isCutOff, or zero.
	doubtedSince time.Time
}

// Judge reports whether syncd counts as cut off. isAnotherBetter means that another director has
// its preferred route, and a syncd that hears a peer. Without one, moving the flows gains nothing.
func (w *CutOffWatch) Judge(now time.Time, hearsNoPeer, isAnotherBetter bool) bool {
	seemsCutOff := hearsNoPeer && isAnotherBetter
	switch {
	case seemsCutOff == w.isCutOff:
		w.doubtedSince = time.Time{}
	case w.doubtedSince.IsZero():
		w.doubtedSince = now
	case now.Sub(w.doubtedSince) >= cutOffDelay:
		*w = CutOffWatch{isCutOff: seemsCutOff}
	}
	return w.isCutOff
}
