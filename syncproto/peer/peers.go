package peer

import (
	"net/netip"
	"time"

	"saru/conntable"
	"saru/internal/seal"
)

// A peerState is our view of a peer's current run. It is guarded by Session.mu.
// pullstate.go draws its states.
type peerState struct {
	node        conntable.NodeID
	name        string
	boot        seal.BootID
	incarnation uint64
	addr        netip.AddrPort // where its datagrams come from
	port        uint16         // its TCP port
	heardAt     time.Time
	since       time.Time // when this run was first heard
	way         peerPath
	clashAt     time.Time // when another node used its name
	clashAddr   netip.AddrPort
	synced      bool
	connections uint32
	version     uint8 // its highest protocol version
	streams     uint8 // streams that it is serving
	rate        uint32
	proven      bool           // this run has proved that it is no replay
	asks        uint64         // its unanswered question
	asksOf      uint64         // its highest sequence then; answer once that is delivered
	receipt     ReceiptRequest // the receipt that it waits for

	gaps      gaps
	lowest    uint64 // lowest sequence that it can resend
	gapAt     time.Time
	missingAt time.Time // when to ask next
	wait      time.Duration

	pull    peerPull
	table   tableState
	promise promiseState

	received, lost, repaired, restarts uint64
	bulk                               uint64 // records pulled

	digests digests
	equal   *bool
	equalH  uint64
	unequal int // comparisons in a row that found a difference
	yielded int // of these, the ones at which we let it repair first

	services peerServices

	repair peerRepair
}

func (p *peerState) up(now time.Time) bool { return now.Sub(p.heardAt) < silentAfter }

func (p *peerState) stateName(now time.Time) string {
	switch {
	case !p.up(now):
		return "silent"
	case !p.pull.idle():
		return "pulling"
	case !p.synced:
		return "joining"
	}
	return "up"
}

// begin resets p for a new run of the peer.
func (p *peerState) begin(boot seal.BootID, hb *heartbeat, now time.Time) {
	p.boot, p.incarnation = boot, hb.incarnation
	p.since, p.way.groupAt, p.promise, p.proven = now, now, promiseUnknown, false
	p.gaps.begin(hb.highest)
	p.gapAt = time.Time{}
	p.pull.restart(now)
	p.digests, p.equal, p.equalH, p.unequal, p.yielded = digests{}, nil, 0, 0, 0
	p.repair.notBefore, p.repair.backoff, p.repair.done = time.Time{}, 0, false
	p.services = peerServices{fetching: p.services.fetching, list: p.services.list}
}

// spareLocked skips the full pull from a peer that has just started. A synced node
// already has the peer's earlier records, and the peer will announce its found
// entries. Datagrams sent before we first heard it are requested by NACK.
func (s *Session) spareLocked(p *peerState, hb *heartbeat) {
	promises := hb.flags&flagAnnounces != 0
	switch {
	case p.promise == promiseNone:
	case p.promise == promiseUnknown:
		p.promise = promiseNone
		if promises && !p.synced && s.synced.Load() {
			p.promise = promisePending
			p.pull.on(cancelPull)
			p.gaps.begin(0)
		}
	case !promises: // withdrawn
		p.promise = promiseNone
		p.pull.on(wantPull)
	case p.synced: // kept
		p.promise, p.pull.done = promiseNone, true
	}
}

// believes reports whether p counts as real. A joiner has no replay windows yet, so
// it challenges its peers. After believeFor it trusts only those that have answered
// a question of this run, or have sent a stream frame.
func (s *Session) believes(p *peerState, now time.Time) bool {
	return p.proven || now.Sub(s.started) < believeFor
}

// matters reports whether a joiner needs the table that p claims to have.
func (s *Session) matters(p *peerState, now time.Time) bool {
	return s.believes(p, now) && p.up(now) && p.synced || s.awaits(p, now)
}

// awaits reports whether a joiner must wait for p's table, even if p is silent, or
// has restarted and is not synced yet. A silent peer that still serves our pull is
// not dead.
func (s *Session) awaits(p *peerState, now time.Time) bool {
	if !s.believes(p, now) || p.table != tableNeeded || p.pull.done && p.synced {
		return false
	}
	return p.pull.running() || now.Sub(p.heardAt) < awaitFor && (p.synced || now.Sub(s.started) < awaitMost)
}

// noteGap schedules a NACK for newly lost datagrams, or a pull if there are too
// many gaps.
func (p *peerState) noteGap(lost uint64, now time.Time) {
	if lost == 0 {
		return
	}
	p.lost += lost
	if p.gapAt.IsZero() {
		p.gapAt = now
	}
	p.wait = missingAgain
	// Do not postpone a NACK that is already scheduled.
	p.missingAt = earlier(p.missingAt, now.Add(missingWait))
	if p.gaps.tooMany() {
		p.gaps.forget(p.gaps.next - 1)
		p.noteFilled()
		p.pull.on(wantPull)
		p.pull.partial = p.pull.running() || p.pull.resumes()
	}
}

// noteFilled ends the gap if nothing is missing any more.
func (p *peerState) noteFilled() {
	if len(p.gaps.spans) == 0 {
		p.gapAt, p.missingAt = time.Time{}, time.Time{}
	}
}

// PeerStatus is a node's view of a peer.
type PeerStatus struct {
	Name        string  `json:"name"`
	Addr        string  `json:"addr"`
	State       string  `json:"state"`        // up, joining, pulling, silent
	LagMS       float64 `json:"lag_ms"`       // age of the oldest datagram that is missing, 0 if none is
	Received    uint64  `json:"received"`     // records, live and pulled
	Lost        uint64  `json:"lost"`         // datagrams that were seen to be missing
	Repaired    uint64  `json:"repaired"`     // of those, resent to us
	Missing     uint64  `json:"missing"`      // of those, still missing
	DigestEqual *bool   `json:"digest_equal"` // null while not compared yet
	HeardMS     float64 `json:"heard_ms"`     // since its last heartbeat
	Synced      bool    `json:"synced"`       // as it reports
	Connections uint32  `json:"connections"`  // as it reports
	Version     uint8   `json:"version"`      // of the protocol, the highest that it understands
	Path        string  `json:"path"`         // how we send to it: group, or alone (unicast)
	Datagram    uint16  `json:"datagram"`     // the largest from us that it got lately, bytes
	Pulled      uint64  `json:"pulled"`       // records that came in bulk
	PullDone    uint64  `json:"pull_done"`    // records of the current or last pull
	PullTotal   uint32  `json:"pull_total"`   // connections that the peer had when that began
	Restarts    uint64  `json:"restarts"`     // seen by us
	Repairs     uint64  `json:"repairs"`      // of tables that differed
	Mended      uint64  `json:"mended"`       // records that came by them
	Error       string  `json:"error,omitempty"`
	// Drift describes how its services differ from ours. It is empty unless the
	// difference has lasted for some seconds.
	Drift []string `json:"drift,omitempty"`
}

func (p *peerState) status(now time.Time) PeerStatus {
	st := PeerStatus{
		Name: p.name, Addr: p.addr.String(), State: p.stateName(now),
		Received: p.received, Lost: p.lost, Repaired: p.repaired,
		HeardMS: ms(now.Sub(p.heardAt)), Synced: p.synced, Connections: p.connections, Version: p.version, Path: "group", Datagram: p.way.path.size,
		Pulled: p.bulk, PullDone: p.pull.records, PullTotal: p.pull.total, Restarts: p.restarts, DigestEqual: p.equal,
		Repairs: p.repair.count, Mended: p.repair.records,
	}
	for _, g := range p.gaps.spans {
		st.Missing += g.to - g.from + 1
	}
	if !p.gapAt.IsZero() {
		st.LagMS = ms(now.Sub(p.gapAt))
	}
	if p.way.reported && p.way.alone {
		st.Path = "alone"
	}
	st.Drift = p.services.drift
	if p.pull.err != nil {
		st.Error = p.pull.err.Error()
	}
	return st
}

func ms(d time.Duration) float64 { return float64(d/time.Microsecond) / 1000 }

// digestsKept is how many horizons are remembered. It bounds the clock skew at
// which two nodes can still compare digests.
const digestsKept = 6

// digests are the newest digests of one table, by horizon.
type digests [digestsKept]struct{ horizon, sum uint64 }

func (d *digests) set(horizon, sum uint64) {
	if d[0].horizon == horizon {
		d[0].sum = sum
		return
	}
	copy(d[1:], d[:digestsKept-1])
	d[0].horizon, d[0].sum = horizon, sum
}

// compare compares d and e at the newest horizon that both have.
func (d *digests) compare(e *digests) (horizon uint64, equal bool) {
	for _, x := range d {
		for _, y := range e {
			if x.horizon != 0 && x.horizon == y.horizon && x.horizon > horizon {
				horizon, equal = x.horizon, x.sum == y.sum
			}
		}
	}
	return horizon, equal
}

// same reports whether d and e are equal at the newest horizon that both have.
func (d *digests) same(e *digests) bool {
	_, equal := d.compare(e)
	return equal
}
