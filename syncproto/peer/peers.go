package peer

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"saru/conntable"
	"saru/internal/seal"
)

// A peerState is our view of a peer's current run. It is guarded by Session.mu.
// pullstate.go draws its states.
type peerState struct {
	node        conntable.NodeID
	name        string
	bootID      seal.BootID
	incarnation uint64
	// addr is the source of the peer's datagrams.
	addr netip.AddrPort
	// tcpPort is the peer's TCP port.
	tcpPort     uint16
	lastHeardAt time.Time
	// firstHeardAt is when this run of the peer was first heard.
	firstHeardAt time.Time
	path         peerPath
	// nameConflictAt and nameConflictAddr record when and from where another node last used
	// the peer's name.
	nameConflictAt   time.Time
	nameConflictAddr netip.AddrPort
	synced           bool
	isShedding       bool
	connections      uint32
	// version is the highest protocol version that the peer understands.
	version uint8
	// streamsServed is the number of streams that the peer is serving.
	streamsServed uint8
	// recordsPerSecond is the number of records that the peer announces in a second.
	recordsPerSecond uint32
	// verified is set once this run of the peer has shown that it is no replay.
	verified bool
	// pendingQuestionID is the number that the peer's heartbeats ask us to echo, or 0 once we
	// have.
	pendingQuestionID uint64
	// seqAtQuestion was the peer's highest sequence number when it sent pendingQuestionID. We
	// echo the ID once all datagrams up to that one are delivered.
	seqAtQuestion uint64
	// receiptRequest is the peer's unanswered request for a receipt.
	receiptRequest ReceiptRequest

	gaps gapSet
	// lowestResendableSeq is the lowest sequence number that the peer can resend.
	lowestResendableSeq uint64
	// gapSince is when the present gaps began. It is zero if there are none.
	gapSince time.Time
	// nextNACKAt is when the missing datagrams are next requested.
	nextNACKAt time.Time
	// nackInterval is the pause after the next NACK. It doubles with each one.
	nackInterval time.Duration

	pull          peerPull
	tableCopy     tableCopyState
	announceOffer announceOffer

	recordsReceived, datagramsLost, datagramsRecovered, restarts uint64
	// recordsPulled counts the records received by full pulls.
	recordsPulled uint64

	digests digestHistory
	// digestsEqual is the result of the last comparison, at comparedHorizon. It is nil before
	// the first one.
	digestsEqual    *bool
	comparedHorizon uint64
	// digestMismatches counts the consecutive comparisons in which the peer's digest differed
	// from ours.
	digestMismatches int
	// excusedMismatches is how many of digestMismatches do not count towards a repair by this
	// node, because the peer was expected to fetch from us first.
	excusedMismatches int

	services peerServices

	repair peerRepair

	lastReturn peerReturn
	// lastHeardClock is the clock's reading in the peer's last heartbeat.
	lastHeardClock uint64
}

func (p *peerState) isUp(now time.Time) bool { return now.Sub(p.lastHeardAt) < peerTimeout }

func (p *peerState) stateName(now time.Time) string {
	switch {
	case !p.isUp(now):
		return "silent"
	case !p.pull.isIdle():
		return "pulling"
	case !p.synced:
		return "joining"
	}
	return "up"
}

// resetForNewRun resets p for a new run of the peer.
func (p *peerState) resetForNewRun(boot seal.BootID, hb *heartbeat, now time.Time) {
	p.bootID, p.incarnation = boot, hb.incarnation
	p.firstHeardAt = now
	p.path.lastMulticastAt = now
	p.announceOffer = announceOfferUnknown
	p.verified = false
	p.gaps.reset(hb.highestSeq)
	p.gapSince, p.lastReturn = time.Time{}, peerReturn{}
	p.pull.restart(now)
	p.digests = digestHistory{}
	p.digestsEqual = nil
	p.comparedHorizon = 0
	p.digestMismatches = 0
	p.excusedMismatches = 0
	p.repair.notBefore = time.Time{}
	p.repair.backoff = 0
	p.repair.done = false
	p.services = peerServices{isFetching: p.services.isFetching, list: p.services.list}
}

// skipPullIfOfferedLocked skips the full pull from a peer that has just started, if it offers
// to announce the entries that it found in its kernel. A synced node already has the peer's
// earlier records. Datagrams sent before we first heard the peer are requested by NACK.
func (s *Session) skipPullIfOfferedLocked(p *peerState, hb *heartbeat) {
	offers := hb.flags&flagAnnouncesKernelEntries != 0
	switch {
	case p.announceOffer == announceOfferNone:
	case p.announceOffer == announceOfferUnknown:
		p.announceOffer = announceOfferNone
		if offers && !p.synced && s.synced.Load() {
			p.announceOffer = announceOfferPending
			p.pull.transition(eventPullCancelled)
			p.gaps.reset(0)
		} else if offers && !p.synced {
			p.announceOffer = announceOfferUnused
		}
	case p.announceOffer == announceOfferUnused:
		if !offers || p.synced {
			p.announceOffer = announceOfferNone
		}
	// The peer no longer offers to announce the entries from its kernel, so its table must be
	// pulled after all.
	case !offers:
		p.announceOffer = announceOfferNone
		p.pull.transition(eventPullNeeded)
	// The peer is synced, so it has announced the entries from its kernel.
	case p.synced:
		p.announceOffer, p.pull.done = announceOfferNone, true
	}
}

// isTrusted reports whether p counts as a real peer, and not as a possible replay. A starting
// node cannot recognise replays yet, so it challenges its peers. After trustUnverifiedFor it
// trusts only those that have echoed one of its question IDs, or have sent it a frame over
// TCP.
func (s *Session) isTrusted(p *peerState, now time.Time) bool {
	return p.verified || now.Sub(s.startedAt) < trustUnverifiedFor
}

// needsTableOf reports whether this node, while it joins, needs p's table: p is trusted, up
// and synced, or mustWaitFor holds.
func (s *Session) needsTableOf(p *peerState, now time.Time) bool {
	return s.isTrusted(p, now) && p.isUp(now) && p.synced || s.mustWaitFor(p, now)
}

// mustWaitFor reports whether a joining node must wait for p's table, even if p is silent, or
// has restarted and is not synced yet. A peer without heartbeats is not dead while it still
// serves our pull.
func (s *Session) mustWaitFor(p *peerState, now time.Time) bool {
	if !s.isTrusted(p, now) || p.tableCopy != peerTableNeeded || p.pull.done && p.synced {
		return false
	}
	wasHeardLately := now.Sub(p.lastHeardAt) < silentPeerWait
	isWorthWaiting := p.synced || now.Sub(s.startedAt) < maxJoinWait
	return p.pull.isRunning() || wasHeardLately && isWorthWaiting
}

// noteGap schedules a NACK for newly lost datagrams, or a pull if there are too many gaps.
func (p *peerState) noteGap(lost uint64, now time.Time) {
	if lost == 0 {
		return
	}
	p.datagramsLost += lost
	if p.gapSince.IsZero() {
		p.gapSince = now
	}
	p.nackInterval = minNACKInterval
	// Do not postpone a NACK that is already scheduled.
	p.nextNACKAt = earlier(p.nextNACKAt, now.Add(firstNACKDelay))
	if p.gaps.hasTooManyGaps() {
		p.gaps.forgetGapsUpTo(p.gaps.nextSeq - 1)
		p.clearGapTimersIfComplete()
		p.pull.transition(eventPullNeeded)
		p.pull.isPartial = p.pull.isRunning() || p.pull.canResume()
	}
}

// clearGapTimersIfComplete cancels the next NACK, and resets the lag that the status shows, if
// no datagram is missing any more.
func (p *peerState) clearGapTimersIfComplete() {
	if len(p.gaps.missing) == 0 {
		p.gapSince, p.nextNACKAt = time.Time{}, time.Time{}
	}
}

// PeerStatus is a node's view of a peer.
type PeerStatus struct {
	Name string `json:"name"`
	Addr string `json:"addr"`
	// State is "up", "joining", "pulling" or "silent".
	State string `json:"state"`
	// LagMS is the age of the oldest missing datagram, or 0 if none is missing.
	LagMS float64 `json:"lag_ms"`
	// Received counts the peer's records, both announced and pulled.
	Received uint64 `json:"received"`
	// Lost counts the datagrams that were noticed to be missing.
	Lost uint64 `json:"lost"`
	// Repaired counts the lost datagrams that were resent to us.
	Repaired uint64 `json:"repaired"`
	// Missing counts the lost datagrams that are still missing.
	Missing uint64 `json:"missing"`
	// DigestEqual is the result of the last comparison of digests, or nil before the first.
	DigestEqual *bool `json:"digest_equal"`
	// HeardMS is the time since the peer's last heartbeat.
	HeardMS float64 `json:"heard_ms"`
	// Synced and Connections are taken from the peer's last heartbeat.
	Synced      bool   `json:"synced"`
	Connections uint32 `json:"connections"`
	// Version is the highest protocol version that the peer understands.
	Version uint8 `json:"version"`
	// Path is "group" if our multicast reaches the peer, and "alone" if it needs unicast.
	Path string `json:"path"`
	// Datagram is the size of the largest datagram that the peer recently got from us, in
	// bytes.
	Datagram uint16 `json:"datagram"`
	// Pulled counts the records received by full pulls.
	Pulled uint64 `json:"pulled"`
	// PullDone counts the records of the current or last pull.
	PullDone uint64 `json:"pull_done"`
	// PullTotal is the number of connections that the peer had when that pull began.
	PullTotal uint32 `json:"pull_total"`
	// Restarts counts the peer's restarts that this node has seen.
	Restarts uint64 `json:"restarts"`
	// Repairs counts the times that slices were fetched because the digests differed.
	Repairs uint64 `json:"repairs"`
	// Mended counts the records that were fetched because the digests differed.
	Mended uint64 `json:"mended"`
	Error  string `json:"error,omitempty"`
	// Drift describes how the peer's services differ from ours. It is empty unless the
	// difference has lasted for some seconds.
	Drift []string `json:"drift,omitempty"`
	// OnlyThere has the ServiceItem.Name of each line of Drift whose item only the peer has.
	// It also has services that Drift leaves out: the peer's node ports, and some beyond its limit.
	OnlyThere []string `json:"only_there,omitempty"`
}

func (p *peerState) status(now time.Time) PeerStatus {
	st := PeerStatus{
		Name: p.name, Addr: p.addr.String(), State: p.stateName(now),
		Received: p.recordsReceived, Lost: p.datagramsLost, Repaired: p.datagramsRecovered,
		HeardMS: milliseconds(now.Sub(p.lastHeardAt)), Synced: p.synced, Connections: p.connections, Version: p.version, Path: "group", Datagram: p.path.pathReport.largestDatagram,
		Pulled: p.recordsPulled, PullDone: p.pull.receivedRecords, PullTotal: p.pull.expectedRecords, Restarts: p.restarts, DigestEqual: p.digestsEqual,
		Repairs: p.repair.attempts, Mended: p.repair.recordsFetched,
	}
	for _, g := range p.gaps.missing {
		st.Missing += g.to - g.from + 1
	}
	if !p.gapSince.IsZero() {
		st.LagMS = milliseconds(now.Sub(p.gapSince))
	}
	if p.path.hasReport && p.path.needsUnicast {
		st.Path = "alone"
	}
	st.Drift, st.OnlyThere = p.services.differences, p.services.onlyThere
	if p.pull.lastErr != nil {
		st.Error = p.pull.lastErr.Error()
	}
	return st
}

func milliseconds(d time.Duration) float64 { return float64(d/time.Microsecond) / 1000 }

// Peers returns the status of all peers, sorted by name.
func (s *Session) Peers() []PeerStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	out := make([]PeerStatus, 0, len(s.peers))
	for _, p := range s.peers {
		out = append(out, p.status(now))
	}
	slices.SortFunc(out, func(a, b PeerStatus) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

// HasLivePeer reports whether any peer is up.
func (s *Session) HasLivePeer() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	for _, p := range s.peers {
		if p.isUp(now) {
			return true
		}
	}
	return false
}
