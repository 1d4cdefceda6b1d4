package health

import (
	"cmp"
	"slices"
)

// These are the reasons for weight 0 in a service with Service.HasOnePrimary.
const (
	NotPrimary Reason = "not the primary"
	// SecondPrimary is the reason of a server that passes its checks, and is refused.
	SecondPrimary Reason = "a second primary, which gets no clients"
)

// keepOnlyPrimary takes all servers but the primary out of the table. Weight 0 would let open
// connections go on writing to them. rows has one row for each of s.Servers.
//
// A failed primary stays with weight 0 until another server or the fallback takes the clients. It may
// be merely busy, and IPVS does not tell a server of ended connections, so their locks would remain.
func (s *Service) keepOnlyPrimary(rows []Row, st *State) {
	primary := st.Primaries[s.ID]
	if i := slices.IndexFunc(rows, func(r Row) bool { return r.Weight > 0 }); i >= 0 && st.hasAssumedStatus {
		primary = rows[i].Addr
	}
	latest := cmp.Or(primary, st.FormerPrimaries[s.ID])
	keepsLatest := !s.canUseFallbackServer(st) && !st.isForcedDown(Member{s.ID, latest})
	// A check cannot tell a standby from a dead server, but where all fail one of them is missed.
	haveAllFailed := !slices.ContainsFunc(rows, func(r Row) bool { return r.Status != Down })
	for i := range rows {
		row := &rows[i]
		if row.Addr == primary && row.Status != Down {
			row.IsPrimary = true
			continue
		}
		row.Weight = 0
		row.Absent = row.Addr != latest || !keepsLatest
		switch {
		case slices.Contains(st.SecondPrimaries[s.ID], row.Addr):
			row.Reason = SecondPrimary
		case row.Reason == Drained, haveAllFailed:
		case row.Status == Unknown:
			row.Reason = Unchecked
		default:
			row.Reason = NotPrimary
		}
	}
}
