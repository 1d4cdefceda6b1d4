package proberules

import "time"

// A ListenerState says whether the server that clients call listens on this director.
type ListenerState uint8

// The values of ListenerState. It is ListenerUnknown if the directors are not the servers.
const (
	ListenerUnknown ListenerState = iota
	NotListening
	Listening
)

// serverEndsWithin is how long a server may still listen after the program that stopped it.
const serverEndsWithin = 3 * time.Second

// A ServerReading is one look at this director's own server, and at the operator's programs.
type ServerReading struct {
	Listener ListenerState
	// HasClients means that this director has buckets.
	HasClients bool
	// MayStartServer means that a program of the operator may start the server when clients come.
	MayStartServer bool
	// HasOnlyResources means that all such programs are resources, which are stopped on a standby.
	HasOnlyResources bool
	// IsStartingServer means that such a program runs, or waits for its turn.
	IsStartingServer bool
	// AreProgramsStopped means that nothing runs here that such a program has started.
	AreProgramsStopped bool
}

// A ServerObserver knows whether this director's own server listens, since when, and whether the
// operator's programs start it. The mode decides what follows. The zero value is a director that has
// just started, at time 0.
type ServerObserver struct {
	// ServerReading is the latest one, of the time readAt.
	ServerReading
	readAt time.Duration

	// HasListened means that the server has listened since saru's start.
	HasListened bool
	// RunsWithoutClients means that the server has listened before any program could have started it
	// for this director's clients.
	RunsWithoutClients bool
	hasHadClients      bool
	// listensWithoutPrograms means that the server listened when the programs were last stopped, and
	// hasListenedWithoutPrograms that it ever did.
	listensWithoutPrograms, hasListenedWithoutPrograms bool
	// wasAbsentAsStandby means that nothing listened when this director last had no clients.
	wasAbsentAsStandby bool

	// lastListenedAt is when the server was last not known to be down.
	lastListenedAt time.Duration
	// lastUnneededAt is when this director last had no clients, or was starting its server.
	lastUnneededAt time.Duration
	// programsRanAt is when AreProgramsStopped was last false.
	programsRanAt time.Duration
}

// Update takes the next reading.
func (o *ServerObserver) Update(now time.Duration, r ServerReading) {
	o.ServerReading = r
	o.readAt = now
	if r.HasClients {
		o.hasHadClients = true
	} else {
		o.wasAbsentAsStandby = r.Listener == NotListening
	}
	if !r.HasClients || r.IsStartingServer {
		o.lastUnneededAt = now
	}
	if r.Listener != NotListening {
		o.lastListenedAt = now
	}
	if r.Listener == Listening {
		o.HasListened = true
		mayBeStartedByProgram := r.MayStartServer && o.hasHadClients
		o.RunsWithoutClients = o.RunsWithoutClients || !mayBeStartedByProgram
	}
	if !r.AreProgramsStopped {
		o.programsRanAt = now
	} else if now-o.programsRanAt >= serverEndsWithin {
		o.listensWithoutPrograms = r.Listener == Listening
		o.hasListenedWithoutPrograms = o.hasListenedWithoutPrograms || o.listensWithoutPrograms
	}
}

// AbsentFor returns for how long nothing has listened.
func (o *ServerObserver) AbsentFor() time.Duration { return o.readAt - o.lastListenedAt }

// MissedFor returns for how long nothing has listened although clients needed the server.
func (o *ServerObserver) MissedFor() time.Duration {
	return min(o.AbsentFor(), o.readAt-o.lastUnneededAt)
}

// HasStopped reports whether the server has listened, and no longer does.
func (o *ServerObserver) HasStopped() bool { return o.HasListened && o.Listener == NotListening }
