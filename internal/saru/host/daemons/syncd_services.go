package daemons

import (
	"time"

	"saru/internal/saru/fault"
)

// serviceComparisonTime is how long syncd may take to report that another director has other services.
const serviceComparisonTime = 15 * time.Second

// A serviceHistory tells a change of the virtual services that has reached only some directors from a
// fault. The zero value is a director that has just started.
type serviceHistory struct {
	// agreesSince is since when syncd has heard a peer, and reported no lacked service. It is zero otherwise.
	agreesSince time.Time
	// hadAllServices means that this director has agreed with the others, and has lost no service since.
	hadAllServices bool
	count          int
	// lostAt is when count last fell.
	lostAt time.Time
}

// A serviceReading is what one poll shows of the virtual services.
type serviceReading struct {
	hearsPeer, lacksServices bool
	// count is the number of the share's services in IPVS. It is 0 beside checkd, which restores lost
	// services, and removes only those that have left its file.
	count int
}

// update reports whether a change explains the services that this director lacks.
func (h *serviceHistory) update(now time.Time, r serviceReading) (isChange bool) {
	if r.count < h.count {
		h.lostAt = now
	}
	h.count = r.count
	if r.lacksServices || !r.hearsPeer {
		h.agreesSince = time.Time{}
	} else if h.agreesSince.IsZero() {
		h.agreesSince = now
	}
	hasJustLostService := now.Sub(h.lostAt) < 2*serviceComparisonTime
	switch {
	case r.lacksServices && hasJustLostService:
		h.hadAllServices = false
	case !h.agreesSince.IsZero() && now.Sub(h.agreesSince) >= serviceComparisonTime:
		h.hadAllServices = true
	}
	return r.lacksServices && h.hadAllServices
}

// excuseChangeOfServices turns the finding of lacked services into a warning, if a change explains it.
func (m *SyncdMonitor) excuseChangeOfServices(now time.Time, findings []finding) {
	var lacked *finding
	for i := range findings {
		if findings[i].Source == fault.SourceServices {
			lacked = &findings[i]
		}
	}
	r := serviceReading{
		hearsPeer: m.lastAnswer.countLivePeers() > 0, lacksServices: lacked != nil,
		count: m.config.CountUnguardedServices(),
	}
	if m.services.update(now, r) {
		lacked.Harm = fault.HarmUnproven
		lacked.FailsClients = false
	}
}
