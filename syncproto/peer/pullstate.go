package peer

import "time"

// A pullState says whether a stream from a peer runs, and whether a full pull is
// due. One stream runs at a time: a full pull, or a repair.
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
	pullIdle        pullState = iota // datagrams keep the table up to date
	pullDue                          // a pull waits for its time, or for a free slot
	pullRunning                      // a stream runs
	pullRunningDue                   // a stream runs, and a pull must follow
	pullObsolete                     // a stream runs that will not count as a pull
	pullObsoleteDue                  // such a stream runs, and a pull must follow
)

// A pullEvent changes a pullState.
type pullEvent uint8

const (
	wantPull    pullEvent = iota // datagrams are lost for good, or a pull has failed
	cancelPull                   // the table comes by another way
	restartPull                  // the peer has restarted, or a resync was requested
	startStream                  // from due a pull, from idle a repair
	endStream
	pullEvents
)

var pullTransitions = [...][pullEvents]pullState{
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
	state    pullState    // set only by on
	progress pullProgress // where a broken pull resumes
	partial  bool         // gaps were abandoned since the pull began: another must follow
	done     bool         // a pull from this run of the peer has completed, or was not needed

	notBefore time.Time
	failures  int // in a row
	err       error
	endedAt   time.Time     // of the last pull that succeeded
	pause     time.Duration // after that pull

	total   uint32 // for status: the peer's connections when the last stream began
	records uint64 // for status: received by that stream
}

// on changes the state.
func (p *peerPull) on(e pullEvent) { p.state = pullTransitions[p.state][e] }

func (p *peerPull) idle() bool     { return p.state == pullIdle }
func (p *peerPull) running() bool  { return p.state >= pullRunning }
func (p *peerPull) obsolete() bool { return p.state >= pullObsolete }

func (p *peerPull) due() bool {
	return p.state == pullDue || p.state == pullRunningDue || p.state == pullObsoleteDue
}

// resumes reports whether a broken pull has left a mark to continue from.
func (p *peerPull) resumes() bool { return p.progress.mark != nil }

// restart requests a pull from the beginning, even if one is running.
func (p *peerPull) restart(now time.Time) {
	p.on(restartPull)
	p.progress, p.partial, p.done = pullProgress{}, false, false
	p.notBefore, p.failures = now, 0
}

// rest backs off between pulls. Otherwise a node that cannot keep up with a peer
// would pull all the time.
func (p *peerPull) rest(now time.Time) {
	pause := time.Duration(0)
	if now.Sub(p.endedAt) < pullRestFor {
		pause = min(max(2*p.pause, pullRest), pullRestMax)
	}
	p.endedAt, p.pause, p.notBefore = now, pause, now.Add(pause)
}

// A tableState says whether a joiner still needs a peer's table. It outlasts the
// peer's restarts, as the peer's kernel keeps the connections.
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

// A promiseState follows a peer's promise to announce the entries that it found at
// its start (Config.TellsFound). The promise saves a pull; see spareLocked.
//
//	unknown ── promised ──► pending ── kept or withdrawn ──► none
//	   └───────── no promise, or of no use here ──────────────┘
type promiseState uint8

const (
	promiseNone    promiseState = iota
	promiseUnknown              // until a run's first heartbeat is read
	promisePending
)
