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

	// hasMetForeignCluster stays set while the addresses are answered, because the director that
	// serves may be one that cluster.join does not list.
	hasMetForeignCluster bool
	// servedUntil is when the foreign cluster counts as gone, unless it answers again.
	servedUntil time.Time
	// firstSeenAt is bounded by cluster.join. An entry never changes, or a director that keeps
	// restarting would put the turns off for ever.
	firstSeenAt map[netip.AddrPort]time.Time
}

func newStartRule(ownAddr netip.AddrPort, lease time.Duration) *startRule {
	return &startRule{ownAddr: ownAddr, turnLength: max(minTurnLength, 3*lease), firstSeenAt: map[netip.AddrPort]time.Time{}}
}

// decide takes the foreign directors that run now, and whether another host answers for a virtual
// address.
func (r *startRule) decide(now time.Time, running []Director, isAnswered bool) decision {
	for _, d := range running {
		if _, known := r.firstSeenAt[d.Addr]; !known {
			r.firstSeenAt[d.Addr] = now
		}
		r.hasMetForeignCluster = true
	}
	if r.hasMetForeignCluster && isAnswered {
		r.servedUntil = now.Add(r.turnLength)
	}
	switch {
	case now.Before(r.servedUntil):
		return staysOut
	case len(running) == 0:
		r.hasMetForeignCluster = false
		return mayJoin
	case r.isOwnTurn(now, running):
		return mayJoin
	}
	return waitsForTurn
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
