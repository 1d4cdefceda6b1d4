package verdict

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// These are the states of a Member that the verdict tells apart. The status has the same names.
const (
	stateReady       = "ready"
	stateJoining     = "joining"
	stateFenced      = "fenced"
	stateDegraded    = "degraded"
	stateDraining    = "draining"
	stateLeft        = "left"
	stateUnreachable = "unreachable"
	stateForeign     = "foreign"
	stateUnheard     = "unheard"
)

// A Share is all that one director knows about one share.
type Share struct {
	ID int
	// NotRunningReason is set if the share waits to start on this director, or does not answer.
	NotRunningReason string
	HasAddresses     bool
	// OnlyElects means that the share has no address on purpose.
	OnlyElects bool
	// HasSingleOwner is true in mode single, and UsesIPVS unless the directors answer clients
	// themselves.
	HasSingleOwner, UsesIPVS bool
	IsFrozen                 bool
	// IsRouted means that routers divide the clients. The share and its members then have no buckets.
	IsRouted bool
	// DealsAddresses means that numbers of buckets say nothing about clients, as in mode spread.
	// UnansweredAddrs then has the addresses without a director.
	DealsAddresses  bool
	UnansweredAddrs []string
	// LacksElectedDirector means that a routed share should elect a director, and has none.
	LacksElectedDirector bool
	// LacksMajority means that this director hears too few voters. Those that it misses may have a majority.
	LacksMajority bool
	// NeedsOwnVote means that this node is one of two voters, so that nobody has a majority without it.
	NeedsOwnVote bool
	// HasJustStarted means that this director may not have heard the others yet.
	HasJustStarted bool

	TotalBuckets int
	// IsMoving means that buckets without a director are in a planned move, which takes moments.
	IsMoving bool
	// OverlappingBuckets counts the buckets that several of OverlappingDirectors have had open
	// for longer than a move explains.
	OverlappingBuckets   int
	OverlappingDirectors []string

	// Members lists this director first, and then all nodes that it has heard.
	Members []Member

	// changingSettings names the settings that some director changed moments ago.
	changingSettings []string
}

// A Member is a director or witness, as one director sees it.
type Member struct {
	Name, Addr string
	IsWitness  bool
	// State and StateReason follow from the member's heartbeats.
	State, StateReason string
	SinceLastHeard     time.Duration
	// IsOverdue means that the member's last heartbeat is older than a lease, so that its buckets may have changed.
	IsOverdue   bool
	OpenBuckets int
	// HasNoAddress means that no client comes to the member in mode spread, whatever buckets it has.
	HasNoAddress bool
	// HasBestRoute means that the routers should send the member clients, in mode routed.
	HasBestRoute bool
	// ElectionObstacle says why the member is not ready to be elected in a routed share, or is "".
	ElectionObstacle string
	Probes           ProbeResult
	// Primary is the name of the member's primary.State.
	Primary string

	// Report is nil if the member runs a release that makes none, or if IsReportUnknown.
	Report          *Report
	IsReportUnknown bool
	// LacksBindAddr means that the member has lost the address of cluster.bind, by which reports travel.
	LacksBindAddr bool
	// HasPoorLink means that the member's own link loses or delays packets, reports among them.
	HasPoorLink bool
	// isReportOnItsWay means that the report has been unknown only for moments.
	isReportOnItsWay bool
}

func (m *Member) isMissing() bool { return m.State == stateLeft || m.State == stateUnreachable }

func (m *Member) hasClients() bool { return m.OpenBuckets > 0 || m.HasBestRoute }

// A ProbeResult states whether the other directors' probes are answered through a director.
type ProbeResult struct {
	// IsAnswered means that a server accepts connections. IsUnanswered means that connections
	// fail. If neither is set, nothing is known.
	IsAnswered, IsUnanswered bool
	// IsAtFault means that connections fail through this director, and not through others.
	IsAtFault bool
	// IsUnconfirmed means that the failure is an earlier one, which the newest probes do not confirm.
	// IsAnsweredAgain means that they are even answered.
	IsUnconfirmed, IsAnsweredAgain bool
	// IsPortClosed means that the probes go to a closed port, for lack of a named service.
	IsPortClosed bool
	// CrossPoorLinks means that every director that sends the probes loses packets itself.
	CrossPoorLinks bool
	// AreBlocked means that the probes fail, while the director's clients are answered.
	AreBlocked bool
	// HasIdleClients means that the probes get no reply, while clients are connected and none is seen to fail.
	HasIdleClients bool
	// IsSilentAlone means that the director does not even reply at a closed port, and others do.
	IsSilentAlone bool
	// Failure describes what fails, and possible causes.
	Failure string
	// LikelyCause and Remedy are set, as far as known, if probes do not even reach the servers.
	LikelyCause, Remedy string
	Since               time.Time
}

// Decide returns the verdict on one share. It does not modify s.
func Decide(s *Share) *Verdict {
	v := &Verdict{Missing: s.listMissingNodes()}
	v.ServingDirectors, v.ExpectedDirectors = s.countDirectors(v.Missing)
	first, second := describeMissingNodes(v.Missing), s.findDirectorProblems(len(v.Missing) > 0)
	if s.Members[0].hasNamedPoorLink() {
		// The others may be well, so their remedies would mislead.
		for i := range first {
			first[i].Remedy = ""
		}
	}
	if v.ServingDirectors == 0 {
		// This director's own fault may be why it hears nobody.
		first, second = second, first
	}
	mayOthersServe := s.mayUnheardDirectorServe(v.Missing)
	all := slices.Concat(s.findPrimaryProblems(mayOthersServe), s.findClientProblems(mayOthersServe), first, second, s.findDifferences())
	if s.awaitsFirstHeartbeats(v.Missing) {
		all = []Problem{{
			Kind: KindDirectorNotReady, Level: Degraded, Directors: []string{s.Members[0].Name},
			Effect: "who serves is not known yet", Cause: "is starting", Remedy: remedyAskAgain,
		}}
	}
	all = mergeAcrossDirectors(describeEachHostAlike(s.foldSpreadingChange(all)))
	markForeignNodes(v.Missing, all)
	v.WhoServes, v.Owner = s.describeWhoServes(v)
	v.Answers = s.describeAnswers()
	v.setProblems(dropConsequences(all, v.Missing), "")
	return v
}

// awaitsFirstHeartbeats reports whether this director has only just started, and has yet to hear
// some of the others. Their clients would seem to have no director.
func (s *Share) awaitsFirstHeartbeats(missing []MissingNode) bool {
	isAnyUnheard := len(missing) > 0 || slices.ContainsFunc(s.Members, func(m Member) bool { return m.State == stateUnheard })
	return s.HasJustStarted && s.Members[0].State == stateJoining && isAnyUnheard
}

// A ShareVerdict is the verdict on the share with an id.
type ShareVerdict struct {
	ID int
	*Verdict
}

// Combine returns the verdict on all shares, of which there must be at least one. A problem that
// all shares have is listed once, and any other with its share's id. The summary describes the
// first share, after the clients of any share that get nothing, and before the other owners.
func Combine(shares []ShareVerdict) *Verdict {
	first := shares[0].Verdict
	if len(shares) == 1 {
		return first
	}
	v := &Verdict{
		WhoServes: first.WhoServes, Answers: first.Answers, Owner: first.Owner,
		ServingDirectors: first.ServingDirectors, ExpectedDirectors: first.ExpectedDirectors, Missing: []MissingNode{},
	}
	var all []Problem
	for i, s := range shares {
		for _, p := range s.Problems {
			if slices.ContainsFunc(shares, func(o ShareVerdict) bool { return !slices.ContainsFunc(o.Problems, p.isSameProblem) }) {
				p.Share = s.ID
			} else if i > 0 {
				continue
			}
			all = append(all, p)
		}
		for _, n := range s.Missing {
			v.Missing = addMissingNode(v.Missing, n)
		}
		if s.Answers == "" {
			v.Answers = ""
		}
	}
	v.setProblems(all, describeOtherOwners(shares))
	return v
}

// describeOtherOwners returns the summary's end, which names the shares in mode single whose owner
// is not that of the first share.
func describeOtherOwners(shares []ShareVerdict) (text string) {
	firstOwner := shares[0].Owner
	if firstOwner == "" {
		// Such a summary calls nobody a standby.
		return ""
	}
	for _, s := range shares {
		if s.Owner != "" && s.Owner != firstOwner {
			text += fmt.Sprintf("; %s has share %d", s.Owner, s.ID)
		}
	}
	return text
}

// mergeAcrossDirectors joins the problems that differ only in their directors, such as a dead
// real server that all directors report. On a director without clients the same cause only
// reduces redundancy.
func mergeAcrossDirectors(all []Problem) (merged []Problem) {
	for _, p := range all {
		i := slices.IndexFunc(merged, func(o Problem) bool {
			areEffectsCompatible := p.Effect == o.Effect || p.Effect == effectLessRedundancy || o.Effect == effectLessRedundancy
			return p.hasSameCause(o) && areEffectsCompatible
		})
		if i < 0 || p.describesDirectorState() {
			merged = append(merged, p)
			continue
		}
		m := &merged[i]
		m.Directors = slices.Compact(slices.Sorted(slices.Values(slices.Concat(m.Directors, p.Directors))))
		if p.Level > m.Level {
			m.Level = p.Level
			m.Effect = p.Effect
			m.About = p.About
		}
		beganEarlier := !p.Since.IsZero() && p.Since.Before(m.Since)
		if m.Since.IsZero() || beganEarlier {
			m.Since = p.Since
		}
	}
	return merged
}

func (p *Problem) isSameProblem(o Problem) bool {
	return p.hasSameCause(o) && p.Level == o.Level && p.Effect == o.Effect && slices.Equal(p.Directors, o.Directors)
}

func sortWorstFirst(all []Problem) {
	slices.SortStableFunc(all, func(a, b Problem) int { return cmp.Compare(b.Level, a.Level) })
}
