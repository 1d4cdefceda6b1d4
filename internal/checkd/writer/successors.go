package writer

import (
	"slices"

	"saru/health"
)

// keepPredecessors returns want with the servers that have left the configuration, if they are still in
// use and the service cannot do without them until new servers are checked. Otherwise it returns want.
func keepPredecessors(have *Service, want *health.Entry) *health.Entry {
	isUnchecked := func(r health.Row) bool { return r.Reason == health.Unchecked }
	// A former primary must not go on taking writes.
	if want.Quorate || want.HasOnePrimary || !slices.ContainsFunc(want.Rows, isUnchecked) {
		return want
	}
	var kept []health.Row
	for _, s := range have.Servers {
		if _, isListed := want.Row(s.Addr); !isListed && s.Weight > 0 {
			kept = append(kept, health.Row{Real: s.Real, Reason: health.Adopted, Configured: s.Weight})
		}
	}
	if kept == nil {
		return want
	}
	e := *want
	for _, row := range want.Rows {
		if s, _ := have.Server(row.Addr); row.Reason == health.FallenBack && s.Weight == 0 {
			row.Weight = 0
			row.Reason = health.Standby
			row.Absent = true
		}
		kept = append(kept, row)
	}
	slices.SortFunc(kept, func(a, b health.Row) int { return a.Addr.Compare(b.Addr) })
	e.Rows = kept
	return &e
}
