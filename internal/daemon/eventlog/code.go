package eventlog

// A Code tells programs what an event's Reason or Text tells people. An event has one only where
// its kind leaves a question open. The Code of a KindOperatorCommand is the command's name.
type Code string

// The giver of a move has lost all its buckets for one of these reasons. CodeStopped also marks
// the change of state with which a director begins to stop.
const (
	CodeUnreachable Code = "unreachable"
	CodeStopped     Code = "stopped"
	CodeDrained     Code = "drained"
	CodeCannotServe Code = "cannot_serve"
	CodeDegraded    Code = "degraded"
	// CodeNotPrimary means that the giver's tracker with primary = true fails.
	CodeNotPrimary Code = "not_primary"
	// CodeLeftOut means that the master has given no reason.
	CodeLeftOut Code = "left_out"
)

const (
	// CodeTakesPart marks a move to a director that the last assignment lacked.
	CodeTakesPart Code = "takes_part"
	// CodePinned marks a move that the operator has asked for.
	CodePinned Code = "pinned"
	// CodeWeight marks a move that follows Subject's new Weight, or this director's new Weight.
	CodeWeight Code = "weight"
	// CodeStarted marks this director's start, or a change of state that shows another's restart.
	CodeStarted Code = "started"
	// CodeOwnShare marks what the prober does with this director's share.
	CodeOwnShare Code = "own_share"
)
