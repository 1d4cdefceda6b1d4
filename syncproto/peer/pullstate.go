package peer

import "time"

// A pullState records whether a stream from a peer runs, and whether a full pull is due. One
// stream runs at a time: a full pull, or a repair.
//
//	      ┌───────────────── end ───────────────────┐
//	      ▼   ◄─── end ────                         │
//	    idle  ─── start ──► running             obsolete
//	     │ ▲               ▲  │ ▲                  │ ▲
//	want │ │ cancel  start │  │ │             want │ │ cancel
//	     ▼ │  ┌────────────┘  ▼ │                  ▼ │
//	     due ─┘◄── end ──── runningThenDue     obsoleteThenDue
//	      ▲                                         │
//	      └───────────────── end ───────────────────┘
//
// A restart leads to due, or to obsoleteThenDue while a stream runs.
type pullState uint8

const (
	// In pullIdle no pull runs or is needed: the peer's datagrams keep the table up to date.
	pullIdle pullState = iota
	// In pullDue a pull is needed. It waits for its backoff to end, or until fewer streams
	// run.
	pullDue
	// In pullRunning a pull or a repair is reading from the peer.
	pullRunning
	// In pullRunningThenDue a pull or a repair is reading from the peer, and another pull must
	// follow it.
	pullRunningThenDue
	// In pullObsolete a stream still runs that began before the peer restarted or a resync was
	// requested. It will not count as a pull.
	pullObsolete
	// In pullObsoleteThenDue such an outdated stream still runs, and a new pull must follow
	// it.
	pullObsoleteThenDue
)

// A pullEvent changes a pullState.
type pullEvent uint8

const (
	// eventPullNeeded happens when datagrams are lost for good, or a pull has failed.
	eventPullNeeded pullEvent = iota
	// eventPullCancelled happens when the peer's table arrives in another way.
	eventPullCancelled
	// eventPullRestarted happens when the peer has restarted, or a resync was requested.
	eventPullRestarted
	// eventStreamStarted begins a pull in pullDue, and a repair in pullIdle.
	eventStreamStarted
	eventStreamEnded
	numPullEvents
)

var pullTransitions = [...][numPullEvents]pullState{
	// The columns are want, cancel, restart, start and end.
	pullIdle:            {pullDue, pullIdle, pullDue, pullRunning, pullIdle},
	pullDue:             {pullDue, pullIdle, pullDue, pullRunning, pullDue},
	pullRunning:         {pullRunningThenDue, pullRunning, pullObsoleteThenDue, pullRunning, pullIdle},
	pullRunningThenDue:  {pullRunningThenDue, pullRunning, pullObsoleteThenDue, pullRunningThenDue, pullDue},
	pullObsolete:        {pullObsoleteThenDue, pullObsolete, pullObsoleteThenDue, pullObsolete, pullIdle},
	pullObsoleteThenDue: {pullObsoleteThenDue, pullObsolete, pullObsoleteThenDue, pullObsoleteThenDue, pullDue},
}

// A peerPull tracks the full pulls from one peer.
type peerPull struct {
	// state is changed only by transition.
	state pullState
	// progress is where a broken pull resumes.
	progress pullProgress
	// isPartial is set if missing datagrams were given up as lost after the pull began. The
	// pull may lack their records, so another must follow.
	isPartial bool
	// done is set once a pull from this run of the peer has completed, or was not needed.
	done bool

	notBefore time.Time
	// consecutiveFailures counts the consecutive failed pulls.
	consecutiveFailures int
	lastErr             error
	// lastSuccessAt is when the last successful pull ended.
	lastSuccessAt time.Time
	// pauseAfterSuccess is the least time from lastSuccessAt to the next pull.
	pauseAfterSuccess time.Duration

	// expectedRecords and receivedRecords are for the status. They are the peer's connections
	// when the last stream began, and the records that the stream has received.
	expectedRecords uint32
	receivedRecords uint64
}

// transition changes the state as pullTransitions prescribes.
func (p *peerPull) transition(e pullEvent) { p.state = pullTransitions[p.state][e] }

func (p *peerPull) isIdle() bool     { return p.state == pullIdle }
func (p *peerPull) isRunning() bool  { return p.state >= pullRunning }
func (p *peerPull) isObsolete() bool { return p.state >= pullObsolete }

func (p *peerPull) isDue() bool {
	return p.state == pullDue || p.state == pullRunningThenDue || p.state == pullObsoleteThenDue
}

// canResume reports whether a broken pull has left a cursor to continue from.
func (p *peerPull) canResume() bool { return p.progress.resumeCursor != nil }

// wasRefused reports whether the last pull failed without any progress, and no other has begun.
func (p *peerPull) wasRefused() bool {
	return p.consecutiveFailures > 0 && !p.isRunning() && !p.canResume()
}

// restart requests a pull from the beginning, even if one is running.
func (p *peerPull) restart(now time.Time) {
	p.transition(eventPullRestarted)
	p.progress = pullProgress{}
	p.isPartial = false
	p.done = false
	p.notBefore, p.consecutiveFailures = now, 0
}

// backOff postpones the next pull after a successful one. The pause doubles while pulls follow
// each other closely. Otherwise a node that cannot keep up with a peer would pull all the
// time.
func (p *peerPull) backOff(now time.Time) {
	pause := time.Duration(0)
	if now.Sub(p.lastSuccessAt) < pullPauseResetAfter {
		pause = min(max(2*p.pauseAfterSuccess, minPauseBetweenPulls), maxPauseBetweenPulls)
	}
	p.lastSuccessAt = now
	p.pauseAfterSuccess = pause
	p.notBefore = now.Add(pause)
}

// A tableCopyState records whether a joining node still needs a peer's table. It outlasts the
// peer's restarts, as the peer's kernel keeps the connections.
//
//	unsynced ── peer is synced ──► needed ── pulled, or found equal ──► copied
//	                                  ▲                                   │
//	                                  └────────────── resync ─────────────┘
type tableCopyState uint8

const (
	peerTableNotSynced tableCopyState = iota
	peerTableNeeded
	peerTableCopied
)

// An announceOffer is the state of a starting peer's offer to announce the entries that it
// found in its kernel (Config.TellsFound). The offer saves a pull of its table; see
// skipPullIfOfferedLocked.
//
//	unknown ── offered ───► pending ── kept or withdrawn ──► none
//	   │                       ▲                              ▲
//	   ├─ while we join ──► unused ── withdrawn ──────────────┤
//	   └───────── no offer ───────────────────────────────────┘
type announceOffer uint8

const (
	announceOfferNone announceOffer = iota
	// announceOfferUnknown lasts until the first heartbeat since the peer's start is read.
	announceOfferUnknown
	announceOfferPending
	// announceOfferUnused is an offer to a node that is not synced. That node accepts it only if
	// many start at once (Session.needsOnlyJoinSourceLocked).
	announceOfferUnused
)
