package verdict

import (
	"strings"
	"time"
)

// A Level rates how well clients are served. Its number is the exit status of 'saru health',
// following the convention of monitoring plugins, and its value in JSON.
type Level int

// The levels, from best to worst.
const (
	// Healthy means that all clients are served, and that redundancy is intact.
	Healthy Level = iota
	// Degraded means that no client is known to fail, but something needs attention.
	Degraded
	// NotServed means that some or all clients get nothing.
	NotServed
)

func (l Level) String() string {
	switch l {
	case Healthy:
		return "healthy"
	case Degraded:
		return "degraded"
	case NotServed:
		return "not served"
	}
	return "unknown"
}

// A Verdict is the state of the whole cluster: all shares, directors and daemons.
type Verdict struct {
	// Level is the worst level among Problems.
	Level Level `json:"level"`
	// Summary describes in a few words who serves, as in "2 of 3 directors serve". If clients
	// get nothing, it begins with that.
	Summary string `json:"summary"`
	// ServingDirectors counts the directors that have clients of some share. ExpectedDirectors
	// also counts those that stand by or are missing.
	ServingDirectors  int `json:"serving"`
	ExpectedDirectors int `json:"expected"`
	// Problems begins with the worst. It is empty if Level is Healthy.
	Problems []Problem `json:"problems"`
	// Missing lists the nodes that are expected and not heard. Each also has a Problem.
	Missing []MissingNode `json:"missing"`
}

// Headline returns the level and the summary, as the first line of the status has them.
func (v *Verdict) Headline() string { return v.Level.String() + ": " + v.Summary }

// A Problem is one reason why the cluster is not healthy. Its texts are clauses without a
// capital letter or a full stop, so that they can be joined into one line.
type Problem struct {
	// Kind is a stable name for scripts and metrics, such as "director_missing".
	Kind  string `json:"kind"`
	Level Level  `json:"level"`
	// Directors names the directors that have the problem. It is empty if the problem is the
	// whole cluster's.
	Directors []string `json:"directors,omitempty"`
	// Share is the id of the share that has the problem. It is 0 if all shares have it.
	Share int `json:"share,omitempty"`

	// Effect is what the problem means for clients, or for the next failure.
	Effect string `json:"effect"`
	// Cause is what is wrong. It does not name the directors of Directors.
	Cause string `json:"cause"`
	// Remedy is what the operator can do. It may be empty.
	Remedy string `json:"remedy,omitempty"`
	// Since is when the problem began, if that is known.
	Since time.Time `json:"since,omitzero"`
}

// Text returns the effect, the cause and the remedy in one line.
func (p *Problem) Text() string {
	text := p.Effect + " (" + p.LocatedCause() + ")"
	if p.Remedy != "" {
		text += ": " + p.Remedy
	}
	return text
}

// LocatedCause returns the cause after the directors that have it, as in "d2: syncd is gone".
func (p *Problem) LocatedCause() string {
	if len(p.Directors) == 0 {
		return p.Cause
	}
	return strings.Join(p.Directors, ", ") + ": " + p.Cause
}

// A MissingNode is a director or witness that is expected and not heard.
type MissingNode struct {
	// Name is empty if no director has heard the node since its own start.
	Name string `json:"name,omitempty"`
	Addr string `json:"addr,omitempty"`
	// State is "never heard", "stopped" or "unreachable".
	State     string `json:"state"`
	IsWitness bool   `json:"witness,omitempty"`
	// Since is when the node was last heard. It is zero if it never was.
	Since time.Time `json:"since,omitzero"`
}
