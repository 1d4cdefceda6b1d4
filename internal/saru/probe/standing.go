package probe

import "time"

// A Part says how much of the share a director shall have.
type Part uint8

// The parts.
const (
	Whole Part = iota // its share by weight
	Trial             // a few buckets, for probes
	None
)

// Times of a Standing.
const (
	trialAfter = 6 * time.Second // at fault, or the last trial
	// Each trial moves buckets and costs their clients some seconds: so those of a
	// director that is at fault for longer than often come at trialLater.
	trialLater = time.Minute
	often      = 5 * time.Minute
	faultFor   = 500 * time.Millisecond // until all reports are there: others may fail, too
	provenFor  = 2 * time.Second        // of being answered ends a trial
	failedTry  = 5 * time.Second        // of not being answered end it, too
	untriedFor = 20 * time.Second       // and so does that nobody tries, or all fail alike
	backEvery  = time.Minute            // between two returns to the whole share, at least
)

// A Standing turns the findings about one director into its part of the share:
//
//	Whole ──at fault──► None ──some time──► Trial ──answered──► Whole
//	                      ▲                   │
//	                      └────not answered───┘
//
// The zero value is Whole.
type Standing struct {
	// Costly says that a trial takes much of the director's share. A failed one is then
	// repeated only after a minute.
	Costly bool

	part     Part
	since    time.Duration // of part
	fault    time.Duration // when it was last Whole
	well     time.Duration // when it was last not at fault
	good     time.Duration // when it was last not answered in this trial
	bad      time.Duration // when it was last answered or unprobed in this trial
	returned bool          // once, at back
	back     time.Duration
}

// Part returns the part as last updated.
func (s *Standing) Part() Part { return s.part }

// Update follows a finding, and returns the part. Call it once a second or more often.
func (s *Standing) Update(now time.Duration, f Finding) Part {
	if !f.Fault {
		s.well = now
	}
	fault := now-s.well >= faultFor
	switch s.part {
	case Whole:
		if fault {
			s.fault = now
			s.enter(now, None)
		}
	case None:
		after := trialAfter
		if now-s.fault > often || s.Costly && s.since > s.fault {
			after = trialLater
		}
		if now-s.since >= after {
			s.good, s.bad = now, now
			s.enter(now, Trial)
		}
	case Trial:
		if f.View != Serves {
			s.good = now
		}
		if !f.View.Fails() || f.Alike {
			s.bad = now
		}
		switch ends := now-s.good >= provenFor || now-s.since >= untriedFor; {
		case fault || now-s.bad >= failedTry:
			s.enter(now, None)
		case ends && (!s.returned || now-s.back >= backEvery):
			s.returned, s.back = true, now
			s.enter(now, Whole)
		}
	}
	return s.part
}

func (s *Standing) enter(now time.Duration, p Part) { s.part, s.since = p, now }
