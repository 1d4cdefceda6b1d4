package health

import (
	"maps"
	"slices"
)

// idleUnneededBackups takes the servers of the tiers that are not needed out of use. A tier is
// needed while the usable weights of the tiers before it sum to less than the quorum. rows has
// one row for each of s.Servers.
func (s *Service) idleUnneededBackups(rows []Row, quorum int64) {
	if !slices.ContainsFunc(s.Servers, func(server Server) bool { return server.Tier > 0 }) {
		return
	}
	usable := map[uint16]int64{}
	for i, server := range s.Servers {
		if rows[i].Weight > 0 {
			usable[server.Tier] += int64(server.Weight)
		}
	}
	hashes := s.Scheduler == "sh" || s.Scheduler == "mh"
	for _, last := range slices.Sorted(maps.Keys(usable)) {
		if quorum -= usable[last]; quorum > 0 {
			continue
		}
		for i, server := range s.Servers {
			// A row of weight 0 would take a part of the scheduler's hash table, so an idle
			// backup is absent, whatever its verdict. With other schedulers a drained backup
			// stays, and keeps its connections.
			if row := &rows[i]; server.Tier > last && (row.Reason != Drained || hashes) {
				if row.Absent = true; row.Weight > 0 {
					row.Weight, row.Reason = 0, Standby
				}
			}
		}
		return
	}
}
