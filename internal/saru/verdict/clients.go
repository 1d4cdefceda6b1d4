package verdict

import (
	"fmt"
	"slices"
	"strings"

	"saru/internal/saru/fault"
)

const (
	effectNoClientServed = fault.ImpactOnAllClients
	effectSomeNotServed  = "some clients get nothing"
	causeNoMajority      = "this node hears no majority of cluster.voters"
	// These two end a summary. They claim no more, because a server that hangs accepts probes too.
	answersThroughOwner = "probes are accepted"
	answersThroughEach  = "probes are accepted through each"
	noPacketsArrive     = "no client's packets arrive"
)

// findClientProblems returns the problems that heartbeats and probes show: clients that no
// director serves, or several, or that get no answer.
func (s *Share) findClientProblems(mayOthersServe bool) (all []Problem) {
	self := s.Members[0]
	switch {
	case s.NotRunningReason != "":
		return []Problem{{
			Kind: KindShareNotRunning, Level: NotServed, Directors: []string{self.Name},
			Effect: "clients get nothing here", Cause: s.NotRunningReason,
		}}
	case !s.HasAddresses && !s.OnlyElects && !self.IsWitness:
		return []Problem{{
			Kind: KindNoAddresses, Level: NotServed, Directors: []string{self.Name},
			Effect: "clients get nothing here", Cause: "no addresses are configured in [share]", Remedy: "set share.addresses and share.interface",
		}}
	}
	if self.hasFault(fault.SourceForeignCluster) {
		// Another cluster serves the clients, and only its directors can tell how well.
		return nil
	}
	open, total := s.countBuckets()
	isAnyServing := len(s.listServingMembers()) > 0
	areSomeUnassigned := open < total && (!s.DealsAddresses || len(s.UnansweredAddrs) > 0)
	lacksDirector := areSomeUnassigned || !isAnyServing
	switch {
	case areSomeUnassigned && s.IsMoving:
		all = append(all, Problem{Kind: KindClientsUnassigned, Level: Degraded, Effect: "new connections may wait for a moment", Cause: "clients are moving between directors"})
	case lacksDirector && mayOthersServe:
		all = append(all, s.describeUnknownService())
	case !isAnyServing && s.OnlyElects:
		all = append(all, Problem{Kind: KindClientsUnassigned, Level: NotServed, Effect: "the owner's programs run nowhere", Cause: "no director has the share"})
	case !isAnyServing && s.LacksMajority:
		all = append(all, Problem{Kind: KindClientsUnassigned, Level: NotServed, Effect: effectNoClientServed, Cause: causeNoMajority})
	case !isAnyServing:
		all = append(all, Problem{Kind: KindClientsUnassigned, Level: NotServed, Effect: effectNoClientServed, Cause: "no director serves"})
	case areSomeUnassigned && s.DealsAddresses:
		all = append(all, Problem{
			Kind: KindClientsUnassigned, Level: NotServed, Effect: effectSomeNotServed,
			Cause: "no director answers for " + fault.List(s.UnansweredAddrs, len(s.UnansweredAddrs)),
		})
	case areSomeUnassigned:
		all = append(all, Problem{
			Kind: KindClientsUnassigned, Level: NotServed, Effect: describeUnassignedLoss(s.listServingMembers(), total-open, total), Cause: "no director has taken them over",
		})
	}
	if s.LacksElectedDirector {
		all = append(all, Problem{
			Kind: KindClientsUnassigned, Level: Degraded, Effect: "the floating address may lead to a dead director", Cause: "no director is elected",
			Remedy: "if that lasts, bring a majority of cluster.voters back, or make a director ready",
		})
	}
	if s.OverlappingBuckets > 0 {
		p := Problem{
			Kind: KindClientsOverlap, Level: NotServed, Directors: s.OverlappingDirectors,
			Effect: formatClientsPart(s.OverlappingBuckets, s.TotalBuckets) + " reach more than one director", Cause: "these directors do not all hear each other",
			Remedy: "repair the network between them, or stop saru on one side",
		}
		if s.DealsAddresses {
			// A frame still reaches only one director.
			p.Level = Degraded
			p.Effect = "clients may alternate between directors"
		}
		all = append(all, p)
	}
	if s.IsFrozen {
		all = append(all, Problem{
			Kind: KindFrozen, Level: Degraded, Effect: "clients may stay on a director that fails them", Cause: "planned moves are stopped",
			Remedy: "run 'saru unfreeze' when the work is done",
		})
	}
	if failsThroughAll(s.listServingMembers()) {
		// That concerns all clients, so the summary begins with it.
		return append(s.findProbeProblems(), all...)
	}
	return append(all, s.findProbeProblems()...)
}

// findProbeProblems returns a problem for each director through which probes fail, or a single
// one if they fail through all that serve.
func (s *Share) findProbeProblems() (all []Problem) {
	remedyForAll := "look at the real servers"
	remedyForOne := "look at its firewall, its links and the real servers"
	remedyIfUnclear := "look at the firewalls, the links and the real servers"
	if !s.UsesIPVS {
		remedyForAll = "look at the server that runs there"
		remedyForOne = "look at its firewall, its links and the server that runs there"
		remedyIfUnclear = "look at the firewalls, the links and the server that runs there"
	}
	serving := s.listServingMembers()
	_, total := s.countBuckets()
	doAllFail := failsThroughAll(serving)
	if doAllFail {
		probes := serving[slices.IndexFunc(serving, isUnblamed)].Probes
		p := Problem{Kind: KindClientsUnanswered, Level: NotServed, Effect: effectNoClientServed, Cause: probes.Failure, Remedy: remedyForAll, Since: probes.Since}
		if mayOnlyProbesFail(serving) {
			p.Level = Degraded
			p.Effect = "clients may get nothing"
		}
		if probes.LikelyCause != "" {
			p.Cause = "probably " + probes.LikelyCause
			p.Remedy = probes.Remedy
		} else if probes.Remedy != "" {
			p.Remedy = probes.Remedy
		}
		for _, m := range serving {
			p.Directors = append(p.Directors, m.Name)
		}
		all = append(all, p)
	}
	for _, m := range s.sortMembersByName() {
		p := Problem{Kind: KindClientsUnanswered, Level: Degraded, Directors: []string{m.Name}, Cause: m.Probes.Failure, Since: m.Probes.Since}
		switch fails := m.Probes.IsAtFault || m.Probes.IsUnanswered; {
		case m.isMissing():
			continue
		case doAllFail && m.hasClients():
			// The common problem names this director.
			continue
		case s.failsClients(&m):
			p.Level = NotServed
			p.Effect = s.describeLossThroughBlamed(serving, total)
			p.Remedy = remedyForOne
		case fails && m.hasClients() && !m.HasNoAddress:
			p.Effect = "clients may get nothing through " + m.Name
			p.Remedy = remedyIfUnclear
		case fails:
			p.Effect = "clients would get nothing through " + m.Name
			p.Remedy = remedyForOne
		case m.Probes.AreBlocked:
			p.Kind = KindProbesBlocked
			p.Effect = fault.ImpactOfBlockedProbes
			p.Cause = "probes are blocked, while clients are answered"
			p.Remedy = fault.RemedyForBlockedProbes
			if m.Probes.LikelyCause != "" {
				p.Effect = "new clients may get nothing through " + m.Name
				p.Cause = "probes fail while clients are answered, probably because " + m.Probes.LikelyCause
				p.Remedy = m.Probes.Remedy
			}
		case m.Probes.IsSilentAlone:
			p.Effect = "clients may get nothing through " + m.Name
			p.Cause = "nothing is answered there, not even at a closed port"
			p.Remedy = "see whether a firewall there keeps clients out"
		default:
			continue
		}
		all = append(all, p)
	}
	return all
}

// mayOnlyProbesFail reports whether failed probes leave it open that clients are served. An idle pool
// behind an allow-list may be on only one of the members.
func mayOnlyProbesFail(serving []Member) bool {
	doClientsFail := slices.ContainsFunc(serving, func(m Member) bool { return m.hasFault(fault.SourceHandshakes) && !m.Probes.HasIdleClients })
	return !doClientsFail && slices.ContainsFunc(serving, func(m Member) bool { return m.Probes.isInconclusive() })
}

// isInconclusive reports whether a failure of the probes is not known to be that of a named service.
func (p *ProbeResult) isInconclusive() bool {
	return p.IsPortClosed || p.HasIdleClients || p.CrossPoorLinks
}

// failsClients reports whether the member has clients, and fails the probes of a named service.
func (s *Share) failsClients(m *Member) bool {
	isServiceFailing := m.Probes.IsAtFault && !m.Probes.isInconclusive()
	return isServiceFailing && m.hasClients() && !m.HasNoAddress && !s.mayHaveRecovered(m)
}

// mayHaveRecovered reports whether the member's earlier failure may be over. A ready member is on
// trial, or has just got its clients back, and the other directors' probes will soon tell. Of a
// director that is alone, its clients tell.
func (s *Share) mayHaveRecovered(m *Member) bool {
	switch {
	case m.Probes.IsAnsweredAgain:
		return true
	case m.Probes.IsUnconfirmed:
		return m.State == stateReady || s.isAlone(m)
	}
	return false
}

// isAlone reports whether no director is left that could probe the member.
func (s *Share) isAlone(m *Member) bool {
	return !slices.ContainsFunc(s.Members, func(o Member) bool { return o.Name != m.Name && !o.IsWitness && !o.isMissing() })
}

// countBuckets returns how many buckets the members have open, and how many there are.
func (s *Share) countBuckets() (open, total int) {
	for _, m := range s.Members {
		open += m.OpenBuckets
	}
	servesOtherwise := func(m Member) bool { return m.State == stateForeign && m.OpenBuckets > 0 }
	if s.Members[0].IsWitness || slices.ContainsFunc(s.Members, servesOtherwise) {
		// A witness does not know how many buckets there are, and neither does a director with other settings.
		return open, open
	}
	return open, s.TotalBuckets
}

// formatClientsPart words part of whole buckets as a part of the clients. Rounding never turns a
// few clients into none, or most into all.
func formatClientsPart(part, whole int) string {
	if part >= whole {
		return "all clients"
	}
	return fmt.Sprintf("%d %% of the clients", min(max((100*part+whole/2)/whole, 1), 99))
}

// listServingMembers returns the members that have clients. A director that has started deaf is
// unreachable, and announces all buckets. That counts only while the others have not taken them.
func (s *Share) listServingMembers() []Member {
	taken := 0
	for _, m := range s.Members {
		if !m.isMissing() {
			taken += m.OpenBuckets
		}
	}
	areAllTaken := taken > 0 && taken >= s.TotalBuckets
	return slices.DeleteFunc(s.sortMembersByName(), func(m Member) bool {
		isReplaced := m.isMissing() && areAllTaken
		return !m.hasClients() || isReplaced
	})
}

// sortMembersByName returns the members in an order that is the same on all directors.
func (s *Share) sortMembersByName() []Member {
	return slices.SortedFunc(slices.Values(s.Members), func(a, b Member) int { return strings.Compare(a.Name, b.Name) })
}

// countDirectors returns how many directors serve, and how many should be there.
func (s *Share) countDirectors(missing []MissingNode) (serving, expected int) {
	for _, m := range s.Members {
		if !m.IsWitness && !m.isMissing() {
			expected++
		}
	}
	for _, n := range missing {
		if !n.IsWitness {
			expected++
		}
	}
	if slices.ContainsFunc(s.Members, func(m Member) bool { return !m.isMissing() && m.isBypassed() }) {
		return 0, expected
	}
	return len(s.listServingMembers()), expected
}

// describeWhoServes returns the part of the summary that scripts wait for, and the owner if it
// names one.
func (s *Share) describeWhoServes(v *Verdict) (text, owner string) {
	serving := s.listServingMembers()
	if !s.HasSingleOwner || len(serving) != 1 || serving[0].State == stateForeign {
		return fmt.Sprintf("%d of %d directors serve", v.ServingDirectors, v.ExpectedDirectors), ""
	}
	var standbys []string
	for _, m := range s.sortMembersByName() {
		if !m.IsWitness && m.State == stateReady && !m.hasClients() && !m.isPrimary() {
			standbys = append(standbys, m.Name)
		}
	}
	// Release 0.2.0 lists a standby whether or not its server runs, and scripts wait for that.
	for _, m := range s.sortMembersByName() {
		if m.State == stateDegraded && !m.hasClients() && m.hasFault(fault.SourceListener) {
			standbys = append(standbys, m.Name+" (server down)")
		}
	}
	if len(standbys) == 0 {
		standbys = []string{"-"}
	}
	return fmt.Sprintf("%s has share %d; standby: %s", serving[0].Name, s.ID, strings.Join(standbys, ", ")), serving[0].Name
}

// describeAnswers returns the summary's end if probes are answered through all that serve. In mode
// routed no probe passes the routers, so only clients' packets show that those know the directors.
func (s *Share) describeAnswers() string {
	serving := s.listServingMembers()
	switch {
	case s.IsRouted && len(serving) > 0 && !slices.ContainsFunc(s.Members, mayGetPackets):
		return noPacketsArrive
	case len(serving) == 0 || slices.ContainsFunc(serving, func(m Member) bool { return !m.Probes.IsAnswered || m.Probes.IsAtFault }):
		return ""
	case slices.ContainsFunc(serving, func(m Member) bool { return m.hasFault(fault.SourceHandshakes) }):
		return ""
	// Probes need no ARP, so they say nothing about clients that cannot resolve the address.
	case slices.ContainsFunc(s.Members, func(m Member) bool { return m.hasFault(fault.SourceARP) }):
		return ""
	case s.HasSingleOwner:
		return answersThroughOwner
	}
	return answersThroughEach
}

// setProblems sets the problems, and the level and the summary that follow from them. WhoServes and
// Answers must be set. otherOwners ends the summary unless clients get nothing.
func (v *Verdict) setProblems(all []Problem, otherOwners string) {
	v.Problems = append([]Problem{}, all...)
	sortWorstFirst(v.Problems)
	if len(all) > 0 {
		v.Level = v.Problems[0].Level
	}
	switch {
	case v.Level == NotServed:
		v.Summary = v.Problems[0].effectInShare() + "; " + v.WhoServes
		v.Answers = ""
	case v.Answers == "":
		v.Summary = v.WhoServes + otherOwners
	default:
		v.Summary = v.WhoServes + "; " + v.Answers + otherOwners
	}
}
