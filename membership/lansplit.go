package membership

import (
	"net/netip"
	"slices"
	"time"
)

// This file decides which directors serve when the clients' LAN is split, and the cluster's own
// network is not (rule H9). Frames cannot decide that: directors that are cut off together
// still receive each other's. So each director's caller finds out whom it hears on the LAN, the
// heartbeats carry the result, and the side with the weaker evidence closes its buckets.
//
// The rule only closes buckets. Claims and grants are unchanged, and a director that is cut off
// still votes, so wrong evidence cannot open a bucket twice.

// A LANEvidence says whom a director hears on the clients' LAN while some directors' frames are
// missing there. From HearsNobody to HearsClients, each is stronger than the one before.
type LANEvidence uint8

// The kinds of evidence, numbered as on the wire.
const (
	// NoFramesMissing means that the director has no reason to look for evidence.
	NoFramesMissing LANEvidence = iota
	// HearsNobody means that no host but a director is heard.
	HearsNobody
	// HearsNeighbours means that only hosts are heard that are not known as clients, such as
	// real servers.
	HearsNeighbours
	// HearsPingNodes means that a ping node on the LAN is heard.
	HearsPingNodes
	// HearsClients means that a client or the default router is heard.
	HearsClients
	// HearsAllDirectors means that the LAN is whole, and drops only the heartbeats' frames.
	HearsAllDirectors
)

// showsSplit reports whether e is the evidence of a director that finds the LAN split.
func (e LANEvidence) showsSplit() bool { return e >= HearsNobody && e <= HearsClients }

// A LANReport is what a director announces while some directors' frames are missing.
type LANReport struct {
	Evidence LANEvidence
	// IsCutOff means that the director has closed its buckets, so no other need give way to it.
	IsCutOff bool
	// ClientHost is a host that has asked the director for a virtual address, or is invalid. The
	// others look for it too, because a standby may never have heard a client.
	ClientHost netip.Addr
}

// lanReportSize is the size of a LANReport on the wire.
const lanReportSize = 18

func (l *LANReport) append(b []byte) []byte {
	var cutOff byte
	if l.IsCutOff {
		cutOff = 1
	}
	host := l.ClientHost.As16()
	return append(append(b, byte(l.Evidence), cutOff), host[:]...)
}

func (r *messageReader) readLANReport() LANReport {
	l := LANReport{Evidence: LANEvidence(r.Uint8()), IsCutOff: r.Uint8()&1 != 0}
	var host [16]byte
	copy(host[:], r.Bytes(len(host)))
	if host != [16]byte{} {
		l.ClientHost = netip.AddrFrom16(host).Unmap()
	}
	return l
}

// minOutrankedDelay is how long the other side's evidence must be stronger before a director
// gives way. Hosts on its own side have that long to answer.
const minOutrankedDelay = time.Second

// lanSplitState holds this node's side of the comparison.
type lanSplitState struct {
	// report is what the heartbeats announce. Its Evidence is NoFramesMissing unless some peer's
	// frames are missing.
	report LANReport
	// beganAt is when frames began to be missing.
	beganAt time.Duration
	// sideEvidence is the strongest evidence of this node and of those whose frames arrive.
	sideEvidence LANEvidence
	// isOutranked is set while the other side's evidence is stronger.
	isOutranked bool
	// cutOff is on while this node gives way.
	cutOff debouncer
}

// NoteUnicastFrame records that an authentic message arrived as a frame to this node's own MAC.
// That shows that the LAN connects the two nodes, but not that it floods.
func (c *Core) NoteUnicastFrame(now time.Duration, m Message) {
	if h := m.header(); h.Cluster == c.clusterID && h.Share == c.cfg.Share {
		if p := c.peer(h.From); p != nil {
			c.now = now
			p.lastFrameAt = now
		}
	}
}

// NeedsLANEvidence reports whether some director's heartbeats arrive, and its frames do not. The
// caller must then find out whom it hears on the clients' LAN, and call SetLANEvidence.
func (c *Core) NeedsLANEvidence() bool { return c.lanSplit.report.Evidence != NoFramesMissing }

// SetLANEvidence sets the Evidence and the ClientHost of this node's LANReport. It does nothing
// unless NeedsLANEvidence is true.
func (c *Core) SetLANEvidence(now time.Duration, e LANEvidence, clientHost netip.Addr) {
	c.now = now
	if c.NeedsLANEvidence() {
		c.lanSplit.report.Evidence = max(e, HearsNobody)
		c.lanSplit.report.ClientHost = clientHost
	}
}

// areFramesMissingFrom reports whether p's heartbeats have arrived for half a lease, and no frame
// of p has. A silent peer's frames are not missing, so a death looks like no split.
func (c *Core) areFramesMissingFrom(p *peer) bool {
	if !c.cfg.Frames || !c.cfg.HasOwnNetwork {
		return false
	}
	missingFor := p.lastHeardAt - max(p.lastFrameAt, p.heardSince)
	return p.isHeardDirector() && c.isVerifiedAlive(p) && missingFor > max(c.cfg.Lease, p.longestLease)/2
}

// isAcrossSplit reports whether p and this node both find the LAN split between them.
func (c *Core) isAcrossSplit(p *peer) bool {
	bothFindSplit := p.heartbeat.LAN.Evidence.showsSplit() && c.lanSplit.report.Evidence.showsSplit()
	return p.isHeard() && p.areFramesMissing && bothFindSplit
}

// compareLANEvidence decides whether this node is cut off from the clients, at each tick (rule H9).
func (c *Core) compareLANEvidence() {
	s := &c.lanSplit
	for _, p := range c.peers {
		p.areFramesMissing = c.areFramesMissingFrom(p)
	}
	if !slices.ContainsFunc(c.peers, func(p *peer) bool { return p.areFramesMissing }) {
		*s = lanSplitState{}
		return
	}
	if !c.NeedsLANEvidence() {
		s.report.Evidence = HearsNobody
		s.beganAt = c.now
		s.cutOff.conditionChangedAt = c.now
	}
	own, other := c.findEvidenceOfSides()
	s.sideEvidence = own
	s.isOutranked = other > own
	isCutOff := s.isOutranked
	if other == own {
		// A tie changes nothing. So a node stays cut off when the other side's clients pause.
		isCutOff = s.cutOff.isOn
	}
	s.cutOff.update(c.now, isCutOff, c.outrankedDelay(), 0)
	s.report.IsCutOff = s.cutOff.isOn || c.health.linkDown
}

// findEvidenceOfSides returns the strongest evidence on this node's side of the split, and on the other.
func (c *Core) findEvidenceOfSides() (own, other LANEvidence) {
	own = c.lanSplit.report.Evidence
	for _, p := range c.peers {
		switch l := &p.heartbeat.LAN; {
		case !c.hasFreshEcho(p), !l.Evidence.showsSplit():
		// p has no current evidence.
		case !p.areFramesMissing:
			own = max(own, l.Evidence)
		case l.Evidence < HearsPingNodes && !p.heartbeat.State.isActive():
		// Neighbours alone are too weak a reason to leave the share to a director that may never
		// take it.
		case c.isAcrossSplit(p) && !l.IsCutOff:
			other = max(other, l.Evidence)
		}
	}
	return own, other
}

// outrankedDelay is how long this node must be outranked before it closes. The frames have been missing
// for half a lease by then, so with a long lease a split takes as long to act on as a silence.
func (c *Core) outrankedDelay() time.Duration { return max(minOutrankedDelay, c.cfg.Lease/2) }

// mustAwaitLANEvidence reports whether a joining node may be about to find itself cut off. It
// would otherwise take buckets from the directors that have the clients.
func (c *Core) mustAwaitLANEvidence() bool {
	s := &c.lanSplit
	if s.isOutranked {
		return true
	}
	canBeOutranked := s.sideEvidence.showsSplit() && s.sideEvidence < HearsClients
	return canBeOutranked && c.now-s.beganAt < 2*c.outrankedDelay()
}

// hearsClientsSide reports whether the LAN is split, and this node has good evidence that the
// clients are on its side.
func (c *Core) hearsClientsSide() bool {
	return c.lanSplit.sideEvidence == HearsPingNodes || c.lanSplit.sideEvidence == HearsClients
}

// mayBeCutOff reports whether the LAN is split, and this node lacks such evidence. The frames
// that it receives are then no reason for another director to close, so it omits FlagFrames.
// That also protects directors of versions up to 0.2.0, which compare no evidence.
func (c *Core) mayBeCutOff() bool {
	return c.lanSplit.sideEvidence == HearsNobody || c.lanSplit.sideEvidence == HearsNeighbours
}
