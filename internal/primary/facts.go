package primary

import "time"

// A Role is a director's relation to the highest term that it knows. The values are those on disk.
type Role string

// The roles.
const (
	// New is the role of a director that has neither served nor met a primary.
	New Role = ""
	// Holder is the role of the director that began the term.
	Holder Role = "holder"
	// Replica means that the database ran and failed its check while the holder served.
	Replica Role = "replica"
	// Outdated means that the database may lack what the holder has stored.
	Outdated Role = "outdated"
)

// A Record is what a director stores on disk.
type Record struct {
	// Term is the highest term that the director has heard of.
	Term uint32 `json:"term"`
	Role Role   `json:"role"`
	// RunID is the Run.ID with which a Replica last failed its check, a Holder last might serve, or an
	// Outdated director last passed.
	RunID uint64 `json:"run"`
	// HasListener is Run.Listens of the last passed check. If it is set, a database without a listener is down.
	HasListener bool `json:"has_listener"`
	// Partners counts the other directors that a Holder has heard since it last served without them.
	Partners int `json:"partners"`
}

// A Run is one life of the database's server, from its start to its stop.
type Run struct {
	// ID changes with the machine's boot, and with the sockets that listen at the share's named services.
	ID uint64
	// Listens is set if there is such a socket.
	Listens bool
}

// An Outcome is what the tracker has found, after its rise and fall.
type Outcome uint8

// The outcomes.
const (
	// NoOutcome means that the tracker has no result yet.
	NoOutcome Outcome = iota
	Passes
	Fails
	// Inconclusive means that the check has timed out, or could not run.
	Inconclusive
)

// A Result is the tracker's outcome, and the run of the database that has given it.
type Result struct {
	Outcome Outcome
	Run     Run
	// Replicates means that a database which fails its check is known to be past its recovery from a crash.
	Replicates bool
}

// A State is what a director shows to the others and in the status. The numbers are those on the wire.
type State uint8

// The states.
const (
	// Untracked means that the share has no such tracker, or that it has no result yet.
	Untracked State = iota
	Standby
	Primary
	// Second means that the tracker passes on an Outdated director.
	Second
	// Waiting means that the tracker passes on a Holder that has yet to hear its partners.
	Waiting
)

// String returns the name in the status, which is "" for Untracked.
func (s State) String() string {
	switch s {
	case Standby:
		return "standby"
	case Primary:
		return "primary"
	case Second:
		return "second"
	case Waiting:
		return "waiting"
	}
	return ""
}

// Passes reports whether the tracker passes in this state.
func (s State) Passes() bool { return s == Primary || s == Second || s == Waiting }

// A Report is what a director announces.
type Report struct {
	State State
	// HasTerm is not set for a director that has no such tracker, cannot store a Record, or runs
	// version 0.6.0. The fields below are zero then.
	HasTerm  bool
	Term     uint32
	IsHolder bool
	// IsDemoted means that a holder's database runs, and is no longer a primary.
	IsDemoted bool
}

// A Peer is another director that is heard.
type Peer struct {
	Report
	HasShare bool
	// IsVerified means that the peer has proved to be alive, so that its report is no replay.
	IsVerified bool
	// CheckedAt is a time after which a check began that passed, if the peer's state is Primary.
	CheckedAt time.Duration
}

func (p Peer) isPrimary() bool { return p.State == Primary }

func (p Peer) serves() bool { return p.IsVerified && p.isPrimary() && p.HasShare }

func (p Peer) servesWithoutTerm() bool { return p.IsVerified && p.HasShare && !p.HasTerm }

// A Situation is what a director knows besides its tracker's result.
type Situation struct {
	Peers []Peer
	// HasShare is set if this director serves, and CanServe if it has the quorum and the fitness for that.
	HasShare, CanServe bool
	// MoveID identifies the operator's move of the share to this director while that is under way.
	// Otherwise it is 0.
	MoveID uint32
}
