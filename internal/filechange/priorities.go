package filechange

// Priorities lets an owner notice that a change of the priorities has reached only some directors.
type Priorities struct {
	// WeightsID identifies the trackers' weights. Set it just before their sum is applied.
	WeightsID uint32
	// appliedWeightsID is WeightsID at the last call of ApplyWeights.
	appliedWeightsID uint32
	// wasSameByStandby has the standbys that had this owner's priorities, and did not outrank it then.
	wasSameByStandby map[uint64]bool
}

// ID returns Report.PrioritiesID for a list of priorities.
func (p *Priorities) ID(priorities []int) uint32 {
	const fnvPrime = 16777619
	id := p.WeightsID
	for _, priority := range priorities {
		id = (id ^ uint32(priority)) * fnvPrime
	}
	return max(id, 1)
}

// ApplyWeights reports whether WeightsID has changed since the last call. The sum of the weights has then
// changed because of a file, and not because a tracker fails.
func (p *Priorities) ApplyWeights() (haveChanged bool) {
	haveChanged = p.WeightsID != p.appliedWeightsID
	p.appliedWeightsID = p.WeightsID
	return haveChanged
}

// CompareStandby reports whether a standby had this owner's priorities, and now has others. A standby
// that outranked the owner before the change is not held back by the change.
func (p *Priorities) CompareStandby(standby uint64, hasSameID, outranksOwner bool) (isChanging bool) {
	if !hasSameID {
		return p.wasSameByStandby[standby]
	}
	if p.wasSameByStandby == nil {
		p.wasSameByStandby = map[uint64]bool{}
	}
	p.wasSameByStandby[standby] = !outranksOwner
	return false
}

// ForgetStandbys lets the priorities decide as they are. Call it while the director lacks the share, and
// when one of its trackers fails.
func (p *Priorities) ForgetStandbys() { clear(p.wasSameByStandby) }
