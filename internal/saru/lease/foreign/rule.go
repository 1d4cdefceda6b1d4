package foreign

import (
	"net/netip"
	"time"
)

const (
	// firstTurnDelay is how long after a foreign director's appearance the turns begin. Directors
	// that have a peer, and those of earlier releases, take no turns and join within 15 s. The delay
	// lets them go first.
	firstTurnDelay = 20 * time.Second
	// minTurnLength is the shortest turn. It is also how long the virtual addresses must be
	// unanswered before the foreign cluster counts as gone, which outlasts a failover there.
	minTurnLength = 6 * time.Second
	// turnOpening is the part of its turn in which a director may join. In the rest of the turn it
	// begins to answer, and the next director notices that.
	turnOpening = 2 * time.Second
)

// A decision says whether a starting director may join.
type decision uint8

const (
	mayJoin decision = iota
	// staysOut means that a foreign cluster serves, or did a moment ago.
	staysOut
	// waitsForTurn means that foreign directors run, and none of them serves yet.
	waitsForTurn
)

// A startRule decides whether a director that has no peer may join. It has no sockets and no
// clock.
//
// Directors without a common key cannot agree on who serves. So they take turns in the order of
// their addresses, and the first that is ready in its turn keeps the others out. They count the
// turns from an event that all of them see: the start of the last one, or the end of the answers
// for the virtual addresses. The turns repeat, so a director that never serves blocks nobody.
type startRule struct {
	ownAddr    netip.AddrPort
	turnLength time.Duration

	// hasMetForeignCluster is set once two surveys in a row have found a foreign director. One is not
	// enough, because a peer that is being stopped looks foreign for a moment.
	hasMetForeignCluster bool
	// didFindDirectors is set if the last survey found one.
	didFindDirectors bool
	// servedUntil is when the foreign cluster counts as gone, unless it answers again.
	servedUntil time.Time
	// firstSeenAt is bounded by cluster.join. An entry never changes, or a director that keeps
	// restarting would put the turns off for ever.
	firstSeenAt map[netip.AddrPort]time.Time
	// lastTurnAt is when it was last this director's turn.
	lastTurnAt time.Time
}

// A survey is what a starting director has just found out.
type survey struct {
	// running has the foreign directors among the listed ones.
	running []Director
	// isAnswered means that another host answers for a virtual address.
	isAnswered bool
	// hearsHeartbeats means that some host sends foreign heartbeats.
	hearsHeartbeats bool
}

func newStartRule(ownAddr netip.AddrPort, lease time.Duration) *startRule {
	return &startRule{ownAddr: ownAddr, turnLength: max(minTurnLength, 3*lease), firstSeenAt: map[netip.AddrPort]time.Time{}}
}

func (r *startRule) decide(now time.Time, s survey) decision {
	for _, d := range s.running {
		if _, known := r.firstSeenAt[d.Addr]; !known {
			r.firstSeenAt[d.Addr] = now
		}
	}
	isFound := len(s.running) > 0
	r.hasMetForeignCluster = r.hasMetForeignCluster || isFound && r.didFindDirectors
	r.didFindDirectors = isFound
	// A director that cluster.join does not list may have taken over in that cluster. Its heartbeats
	// tell it from a real server that answers for the address by mistake.
	if s.isAnswered && (isFound || r.hasMetForeignCluster && s.hearsHeartbeats) {
		r.servedUntil = now.Add(r.turnLength)
	}
	switch {
	case now.Before(r.servedUntil):
		return staysOut
	case !isFound:
		r.hasMetForeignCluster = false
		return mayJoin
	case r.isOwnTurn(now, s.running):
		r.lastTurnAt = now
		return mayJoin
	case r.isTurnOverdue(now):
		return mayJoin
	}
	return waitsForTurn
}

// isTurnOverdue grants an extra turn after each round without a regular one. Hosts that come and go
// change this director's rank, and could otherwise make it miss every turn.
func (r *startRule) isTurnOverdue(now time.Time) bool {
	waited := min(now.Sub(r.servedUntil), now.Sub(r.lastTurnAt))
	for _, at := range r.firstSeenAt {
		waited = min(waited, now.Sub(at)-firstTurnDelay)
	}
	round := time.Duration(len(r.firstSeenAt)+1) * r.turnLength
	return waited >= round && waited%round < turnOpening
}

func (r *startRule) isOwnTurn(now time.Time, running []Director) bool {
	beginsAt, rank := r.servedUntil, 0
	for _, d := range running {
		if at := r.firstSeenAt[d.Addr].Add(firstTurnDelay); at.After(beginsAt) {
			beginsAt = at
		}
		if d.Addr.Compare(r.ownAddr) < 0 {
			rank++
		}
	}
	elapsed := now.Sub(beginsAt)
	return elapsed >= 0 && int(elapsed/r.turnLength)%(len(running)+1) == rank && elapsed%r.turnLength < turnOpening
}
