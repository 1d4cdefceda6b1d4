package health

import "time"

// effectiveWeight returns the weight of a server that has been up for the given time, after
// load and slow start.
func (s *Service) effectiveWeight(configured uint32, load Load, up time.Duration) (uint32, Reason) {
	if s.Scale() == 1 {
		return configured, Healthy
	}
	percent, reason := uint32(fullWeightPercent), Healthy
	if s.ByLoad && load.Percent > 0 && load.Percent < percent {
		percent, reason = max(load.Percent, minWeightPercent), Loaded
	}
	up = max(up, 0)
	if up < s.SlowStart {
		// Coarse steps keep the directors' tables equal although their clocks differ a little.
		const steps = (fullWeightPercent - minWeightPercent) / maxWeightStep
		if ramp := minWeightPercent + maxWeightStep*uint32(steps*up/s.SlowStart); ramp < percent {
			percent, reason = ramp, Starting
		}
	}
	return configured * percent, reason
}

// UpdateReadmissions updates st.Readmitted for the service's servers, so that a slow start
// begins when a drain ends. Call it after each change of the state, before Entry.
func (s *Service) UpdateReadmissions(st *State, now time.Time) {
	if s.SlowStart == 0 {
		return
	}
	if st.Readmitted == nil {
		st.Readmitted = map[Member]time.Time{}
	}
	for i := range s.Servers {
		m := Member{s.ID, s.Servers[i].Addr}
		reason := s.computeRow(&s.Servers[i], st, now).Reason
		switch readmittedAt, noted := st.Readmitted[m]; {
		case reason == Drained || reason == Withdrawn || st.isForcedDown(m):
			st.Readmitted[m] = time.Time{}
		case noted && readmittedAt.IsZero():
			st.Readmitted[m] = now
		case noted && now.Sub(readmittedAt) >= s.SlowStart:
			delete(st.Readmitted, m)
		}
	}
}
