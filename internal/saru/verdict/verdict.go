package verdict

import (
	"cmp"
	"fmt"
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
	// WhoServes and Answers are the clauses of Summary that say who serves, and whether clients are
	// answered. Owner is set if WhoServes names the one director that has the share. All three are
	// missing up to release 0.3.0.
	WhoServes string `json:"who_serves,omitempty"`
	Answers   string `json:"answers,omitempty"`
	Owner     string `json:"owner,omitempty"`
	// ServingDirectors counts the directors that have clients of the first share.
	// ExpectedDirectors also counts those that stand by or are missing.
	ServingDirectors  int `json:"serving"`
	ExpectedDirectors int `json:"expected"`
	// Problems begins with the worst. It is empty if Level is Healthy.
	Problems []Problem `json:"problems"`
	// Missing lists the nodes that are expected and not heard.
	Missing []MissingNode `json:"missing"`
}

// Headline returns the level and the summary, as the first line of the status has them.
func (v *Verdict) Headline() string { return v.Level.String() + ": " + v.Summary }

// ProblemTexts returns a line for each problem. It never returns nil.
func (v *Verdict) ProblemTexts() []string {
	texts := make([]string, len(v.Problems))
	for i := range v.Problems {
		texts[i] = v.Problems[i].Text()
	}
	return texts
}

// maxProblemsInLine bounds the problems that Verdict.Reason spells out.
const maxProblemsInLine = 6

// Reason returns the summary and the problems in one line. If clients get nothing, the line
// begins with the cause of that.
func (v *Verdict) Reason() string {
	parts := []string{v.Summary}
	for i := range v.Problems[:min(len(v.Problems), maxProblemsInLine)] {
		p := &v.Problems[i]
		if i == 0 && v.Level == NotServed {
			// The summary begins with the worst problem's effect.
			parts = []string{p.Text(), cmp.Or(v.WhoServes, strings.TrimPrefix(v.Summary, p.effectInShare()+"; "))}
		} else {
			parts = append(parts, p.Text())
		}
	}
	if more := len(v.Problems) - maxProblemsInLine; more > 0 {
		parts = append(parts, fmt.Sprintf("'saru status' lists %d more", more))
	}
	return strings.Join(parts, "; ")
}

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
	// About is the fault's About. For release 0.3.0, ParseReport fills it in.
	About []string `json:"about,omitempty"`
	// Degrades is true if the problem is a fault for which its director gives its clients away. It is false
	// for a lacked service that only warns, and otherwise nil. The Ansible role, also that of 0.5.0,
	// tells a lacked service from a failed one by the presence of this key.
	Degrades *bool `json:"degrades,omitempty"`
	// Since is when the problem began, if that is known.
	Since time.Time `json:"since,omitzero"`
}

// IsDegrading reports whether the problem is a fault for which its director gives its clients away.
func (p *Problem) IsDegrading() bool { return p.Degrades != nil && *p.Degrades }

// Text returns the effect, the cause and the remedy in one line.
func (p *Problem) Text() string {
	text := p.effectInShare() + " (" + p.LocatedCause() + ")"
	if p.Remedy != "" {
		text += ": " + p.Remedy
	}
	return text
}

// effectInShare returns the effect, after the share's id if other shares lack the problem.
func (p *Problem) effectInShare() string {
	if p.Share == 0 {
		return p.Effect
	}
	return fmt.Sprintf("share %d: %s", p.Share, p.Effect)
}

// LocatedCause returns the cause after the directors that have it, as in "d2: syncd is gone"
// or "d2 is unreachable".
func (p *Problem) LocatedCause() string {
	switch {
	case len(p.Directors) == 0:
		return p.Cause
	case len(p.Directors) == 1 && p.describesDirectorState():
		return p.Directors[0] + " " + p.Cause
	}
	return strings.Join(p.Directors, ", ") + ": " + p.Cause
}

// describesDirectorState reports whether the cause is a predicate of one director, such as
// "is drained".
func (p *Problem) describesDirectorState() bool {
	return p.Kind == KindDirectorMissing || p.Kind == KindDirectorNotReady || p.Kind == KindDirectorDrained
}

// These are the values of Problem.Kind, besides the names of the sources in package fault.
const (
	KindNoAddresses       = "no_addresses"
	KindShareNotRunning   = "share_not_running"
	KindClientsUnassigned = "clients_unassigned"
	KindClientsOverlap    = "clients_overlap"
	KindClientsUnanswered = "clients_unanswered"
	KindProbesBlocked     = "probes_blocked"
	KindDirectorMissing   = "director_missing"
	KindDirectorNotReady  = "director_not_ready"
	KindDirectorDrained   = "director_drained"
	KindDirectorCutOff    = "director_cut_off"
	KindReportUnknown     = "report_unknown"
	KindSettingsDiffer    = "settings_differ"
	KindDaemonMissing     = "daemon_missing"
	KindFrozen            = "frozen"
	KindNoPrimary         = "no_primary"
	KindSecondPrimary     = "second_primary"
	KindPrimaryWaits      = "primary_waits"
	// KindOther is for the faults of a daemon of an earlier release, which are only texts.
	KindOther = "other"
)

// These are the values of MissingNode.State.
const (
	NodeNeverHeard  = "never heard"
	NodeStopped     = "stopped"
	NodeUnreachable = "unreachable"
	// NodeRejected means that a saru runs at the node's address, and is kept out of the cluster.
	NodeRejected = "rejected"
)

// A MissingNode is a director or witness that is expected and not heard.
type MissingNode struct {
	// Name is empty if no director has heard the node since its own start.
	Name string `json:"name,omitempty"`
	Addr string `json:"addr,omitempty"`

	State     string `json:"state"`
	IsWitness bool   `json:"witness,omitempty"`
	// Since is when the node was last heard. It is zero if it never was.
	Since time.Time `json:"since,omitzero"`
}

// Label returns the node's name, or its address if the name is unknown.
func (n *MissingNode) Label() string { return cmp.Or(n.Name, n.Addr) }

// isNode reports whether n is the node with that name and address. Either may be unknown.
// Several nodes may share an address, so names decide where both are known.
func (n *MissingNode) isNode(name, addr string) bool {
	if n.Name != "" && name != "" {
		return n.Name == name
	}
	return n.Addr != "" && n.Addr == addr
}
