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
//	     due ─┘◄── end ──── runningDue         obsoleteDue
//	      ▲                                         │
//	      └───────────────── end ───────────────────┘
//
// A restart leads to due, or to obsoleteDue while a stream runs.
type pullState uint8

const (
	// In pullIdle datagrams keep the table up to date.
	pullIdle pullState = iota
	// In pullDue a pull waits for its time, or for a free slot.
	pullDue
	// In pullRunning a stream runs.
	pullRunning
	// In pullRunningDue a stream runs, and a pull must follow it.
	pullRunningDue
	// In pullObsolete a stream runs that began before a restart, and will not count as a pull.
	pullObsolete
	// In pullObsoleteDue an obsolete stream runs, and a pull must follow it.
	pullObsoleteDue
)

// A pullEvent changes a pullState.
type pullEvent uint8

const (
	// wantPull happens when datagrams are lost for good, or a pull has failed.
	wantPull pullEvent = iota
	// cancelPull happens when the peer's table arrives in another way.
	cancelPull
	// restartPull happens when the peer has restarted, or a resync was requested.
	restartPull
	// startStream begins a pull in pullDue, and a repair in pullIdle.
	startStream
	endStream
	numPullEvents
)

var pullTransitions = [...][numPullEvents]pullState{
	// The columns are want, cancel, restart, start and end.
	pullIdle:        {pullDue, pullIdle, pullDue, pullRunning, pullIdle},
	pullDue:         {pullDue, pullIdle, pullDue, pullRunning, pullDue},
	pullRunning:     {pullRunningDue, pullRunning, pullObsoleteDue, pullRunning, pullIdle},
	pullRunningDue:  {pullRunningDue, pullRunning, pullObsoleteDue, pullRunningDue, pullDue},
	pullObsolete:    {pullObsoleteDue, pullObsolete, pullObsoleteDue, pullObsolete, pullIdle},
	pullObsoleteDue: {pullObsoleteDue, pullObsolete, pullObsoleteDue, pullObsoleteDue, pullDue},
}

// A peerPull tracks the full pulls from one peer.
type peerPull struct {
	// state is changed only by transition.
	state pullState
	// progress is where a broken pull resumes.
	progress pullProgress
	// partial is set if gaps were abandoned since the pull began, so that another pull must
	// follow.
	partial bool
	// done is set once a pull from this run of the peer has completed, or was not needed.
	done bool

	notBefore time.Time
	// failures counts the consecutive failed pulls.
	failures int
	err      error
	// lastSuccessAt is when the last successful pull ended.
	lastSuccessAt time.Time
	// pause is the backoff after that pull.
	pause time.Duration

	// total and records are for the status. They are the peer's connections when the last
	// stream began, and the records that the stream has received.
	total   uint32
	records uint64
}

// transition changes the state as pullTransitions prescribes.
func (p *peerPull) transition(e pullEvent) { p.state = pullTransitions[p.state][e] }

func (p *peerPull) isIdle() bool     { return p.state == pullIdle }
func (p *peerPull) isRunning() bool  { return p.state >= pullRunning }
func (p *peerPull) isObsolete() bool { return p.state >= pullObsolete }

func (p *peerPull) isDue() bool {
	return p.state == pullDue || p.state == pullRunningDue || p.state == pullObsoleteDue
}

// canResume reports whether a broken pull has left a mark to continue from.
func (p *peerPull) canResume() bool { return p.progress.mark != nil }

// restart requests a pull from the beginning, even if one is running.
func (p *peerPull) restart(now time.Time) {
	p.transition(restartPull)
	p.progress, p.partial, p.done = pullProgress{}, false, false
	p.notBefore, p.failures = now, 0
}

// backOff backs off between pulls. Otherwise a node that cannot keep up with a peer
// would pull all the time.
func (p *peerPull) backOff(now time.Time) {
	pause := time.Duration(0)
	if now.Sub(p.lastSuccessAt) < pullPauseResetAfter {
		pause = min(max(2*p.pause, minPullPause), maxPullPause)
	}
	p.lastSuccessAt, p.pause, p.notBefore = now, pause, now.Add(pause)
}

// A tableState records whether a joiner still needs a peer's table. It outlasts the peer's
// restarts, as the peer's kernel keeps the connections.
//
//	unsynced ── peer is synced ──► needed ── pulled, or found equal ──► copied
//	                                  ▲                                   │
//	                                  └────────────── resync ─────────────┘
type tableState uint8

const (
	tableUnsynced tableState = iota
	tableNeeded
	tableCopied
)

// An offerState follows a peer's offer to announce the entries that it found at its start
// (Config.TellsFound). The offer saves a pull; see skipPullIfOfferedLocked.
//
//	unknown ── offered ───► pending ── kept or withdrawn ──► none
//	   └───────── no offer, or of no use here ────────────────┘
type offerState uint8

const (
	offerNone offerState = iota
	// offerUnknown lasts until the first heartbeat of a run is read.
	offerUnknown
	offerPending
)
