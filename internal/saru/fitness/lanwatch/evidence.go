package lanwatch

import (
	"net/netip"
	"slices"
	"time"

	"saru/internal/saru/fault"
	"saru/internal/saru/host/arp"
	"saru/membership"
	"saru/partition/lan"
)

const (
	// sightingLifetime is for how long a host counts as heard. It is asked several times meanwhile.
	sightingLifetime = arp.AnswerLifetime
	// maxClientHosts bounds the hosts that are remembered as clients, and those that the other
	// directors have named.
	maxClientHosts = 8
)

// A hostList holds the hosts that were added last, the newest first.
type hostList [maxClientHosts]netip.Addr

// add makes a the newest host, and reports whether it is new in the list.
func (l *hostList) add(a netip.Addr) (isNew bool) {
	i := slices.Index(l[:], a)
	isNew = i < 0
	if isNew {
		i = len(l) - 1
	}
	copy(l[1:], l[:i])
	l[0] = a
	return isNew
}

func (l *hostList) all() []netip.Addr {
	return slices.DeleteFunc(slices.Clone(l[:]), func(a netip.Addr) bool { return !a.IsValid() })
}

var evidenceByRole = [...]membership.LANEvidence{
	arp.Router:    membership.HearsClients,
	arp.Client:    membership.HearsClients,
	arp.PingNode:  membership.HearsPingNodes,
	arp.Neighbour: membership.HearsNeighbours,
	arp.Nobody:    membership.HearsNobody,
}

// An evidenceTally turns the frames that a director sees during a split into its evidence.
type evidenceTally struct {
	roleOf func(netip.Addr) arp.Role
	// heardUntilByDirector has an entry for the MAC of each director.
	heardUntilByDirector map[[6]byte]time.Duration
	// heardUntil is until when each kind of evidence holds.
	heardUntil [membership.HearsClients + 1]time.Duration
}

// setDirectors replaces the list of the directors' MACs.
func (t *evidenceTally) setDirectors(macs [][6]byte) {
	was := t.heardUntilByDirector
	t.heardUntilByDirector = map[[6]byte]time.Duration{}
	for _, mac := range macs {
		t.heardUntilByDirector[mac] = was[mac]
	}
}

// add counts a frame. A director's frames are no evidence of clients, since directors that are cut
// off together probe each other.
func (t *evidenceTally) add(now time.Duration, s lan.Sighting) {
	until := now + sightingLifetime
	switch _, isDirector := t.heardUntilByDirector[s.MAC]; {
	case isDirector:
		t.heardUntilByDirector[s.MAC] = until
	case s.IsForVIP:
		t.heardUntil[membership.HearsClients] = until
	default:
		t.heardUntil[evidenceByRole[t.roleOf(s.Addr)]] = until
	}
}

// findEvidence returns the strongest evidence that holds now.
func (t *evidenceTally) findEvidence(now time.Duration, peers []membership.MemberInfo) membership.LANEvidence {
	if t.hearsAllMissingPeers(now, peers) {
		return membership.HearsAllDirectors
	}
	e := membership.HearsClients
	for e > membership.HearsNobody && now >= t.heardUntil[e] {
		e--
	}
	return e
}

// hearsAllMissingPeers reports whether the heartbeat frames of some peers are missing, while other
// frames arrive from each of them.
func (t *evidenceTally) hearsAllMissingPeers(now time.Duration, peers []membership.MemberInfo) bool {
	isAnyHeard := false
	for _, m := range peers {
		switch {
		case !m.AreFramesMissing:
		case m.MACs.Clients == [6]byte{}:
			// Directors of versions up to 0.2.0 announce no MAC, and do not show their presence.
		case now < t.heardUntilByDirector[m.MACs.Clients]:
			isAnyHeard = true
		default:
			return false
		}
	}
	return isAnyHeard
}

// describeSplit returns this director's fault during a split of the LAN on device, or a fault
// without a message. isTie means that neither side gives way.
func describeSplit(members []membership.MemberInfo, device string) (f fault.Fault, isTie bool) {
	own := members[0].LAN
	var across []string
	ours := own.Evidence
	theirs := membership.NoFramesMissing
	anyServes := false
	for _, m := range members[1:] {
		switch {
		case m.IsAcrossSplit:
			across = append(across, m.Name)
			theirs = max(theirs, m.LAN.Evidence)
			anyServes = anyServes || !m.LAN.IsCutOff
		case m.Heard && !m.AreFramesMissing && m.LAN.Evidence <= membership.HearsClients:
			ours = max(ours, m.LAN.Evidence)
		}
	}
	f = fault.Fault{Source: fault.SourceLANSplit, Remedy: "check the uplink and the VLAN of the directors' switches"}
	split := "the clients' LAN on " + device + " is split: no frames arrive from " + joinNames(across)
	switch {
	case len(across) == 0:
	case ours == membership.HearsClients && theirs == ours:
		f.Impact = "clients get nothing from the directors on the other side"
		f.FailsClients = true
		f.Message = split + ", and both sides hear clients or their router"
		isTie = true
	case own.IsCutOff && anyServes:
		f.Impact = "this director serves no clients, and cannot take over"
		f.Message = "cut off from the clients' LAN on " + device + ": no frames arrive from " + joinNames(across) + ", where more of the LAN is heard"
		f.Remedy = "check this director's switch port and VLAN, and its switch's uplink"
	case ours == theirs && anyServes:
		f.Impact = "new clients may fail until one side hears them"
		f.Message = split + ", and neither side hears clients or their router"
		isTie = true
	}
	return f, isTie
}
