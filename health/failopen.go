package health

import "slices"

// Symptoms says how a check fails. The zero value stands for a wrong answer.
type Symptoms struct {
	// IsSilent means that the server sends nothing at all.
	IsSilent bool
	// CannotConnect means that the check's port is closed or out of reach.
	CannotConnect bool
}

// A failureRank says how unlikely it is that a failed server still serves its clients.
type failureRank uint8

const (
	// answersWrongly may be the fault of the check, or of something that all servers depend on.
	answersWrongly failureRank = iota
	// givesNoAnswer may be a machine that is off, or a firewall that stops only the checks.
	givesNoAnswer
	refusesClients
)

func (st *State) rateFailure(server *Server) failureRank {
	rank := givesNoAnswer
	isRefused := false
	for _, p := range server.Probes {
		status, symptoms := st.Verdicts[p.ID].Status, st.Symptoms[p.ID]
		if status == Unknown || p.Check.reportsOnlyLoad() {
			continue
		}
		switch _, isPath := p.Check.Protocol.(*Path); {
		case isPath && status == Up && p.Check.Source == p.Service.Addr.Addr() && p.Check.Source.IsValid():
			// Under full NAT this check passes by silence, so a dead server passes too.
		case isPath && status == Up:
			// This check has connected as a client does.
			return answersWrongly
		case symptoms.CannotConnect && (isPath || p.Target == server.Addr):
			isRefused = true
		case !symptoms.IsSilent && !symptoms.CannotConnect:
			rank = answersWrongly
		}
	}
	if isRefused {
		return refusesClients
	}
	return rank
}

// failOpen puts those failed servers to use that are most likely to serve. rows has one row for each
// of s.Servers.
func (s *Service) failOpen(rows []Row, st *State, hasUnchecked bool) {
	var byRank [refusesClients + 1][]int
	for i := range rows {
		if server := &s.Servers[i]; rows[i].Reason == Failed && st.mayFailOpen(Member{s.ID, server.Addr}, server.Probes, hasUnchecked) {
			rank := st.rateFailure(server)
			byRank[rank] = append(byRank[rank], i)
		}
	}
	for _, candidates := range byRank {
		for _, i := range candidates {
			rows[i].Weight = s.Servers[i].Weight * s.Scale()
			rows[i].Reason = FailedOpen
			rows[i].Absent = false
		}
		if len(candidates) > 0 {
			return
		}
	}
}

// mayFailOpen reports whether a failed server may be used when no other one is usable. While
// another server awaits its first verdict, only a server that has been in use qualifies.
func (st *State) mayFailOpen(m Member, checks []*TargetCheck, hasUnchecked bool) bool {
	wasUp := func(p *TargetCheck) bool { v := st.Verdicts[p.ID]; return v.Status == Down && !v.First }
	return !st.isForcedDown(m) && (!hasUnchecked || st.Adopted[m] > 0 || slices.ContainsFunc(checks, wasUp))
}
