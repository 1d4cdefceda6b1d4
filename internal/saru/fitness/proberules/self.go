package proberules

// A SelfRecord follows the rounds in which a director tests one of its own services. The zero value has seen none.
type SelfRecord struct {
	failures int
	// IsFailing means that enough rounds in a row have failed.
	IsFailing bool
}

// Add takes a round. isPinned is Service.PinsProbesToOneServer.
func (r *SelfRecord) Add(hasPassed, isPinned bool) {
	r.failures++
	if hasPassed {
		r.failures = 0
	}
	limit := maxSelfFailures
	if isPinned {
		limit = maxPinnedSelfFailures
	}
	r.IsFailing = r.failures >= limit
}
