package membership

import (
	"slices"
	"time"

	"saru/internal/primary"
	"saru/partition"
)

// A Snapshot is a Core's state, for status output.
type Snapshot struct {
	// State is this node's state, such as Ready, Draining or Degraded.
	State State
	// Why is the reason why this node is not ready, or is empty. Motive classifies it.
	Why    string
	Motive Motive
	Master string
	Epoch  Epoch
	Open   partition.Set
	// Rest is the established set: the buckets whose established flows are served. It includes
	// Open.
	Rest     partition.Set
	Assigned partition.Set
	// Policy is the kind of quorum, "lan" or "majority".
	Policy string
	// Have is the number of voters that are heard, including this node.
	Have int
	// Need is the number of voters that are needed.
	Need int
	// Frozen is set while planned moves are stopped.
	Frozen bool
	// N is the number of the last heartbeat that was sent.
	N uint64
	// LeaseLeft is the remainder of the lease, by this node's own clock.
	LeaseLeft time.Duration
	// Members lists this node first, and then its peers.
	Members []MemberInfo
	Stats   Stats
	// Overlap is set once an overlap has lasted for longer than two leases.
	Overlap Overlap
	// Pinned is the name of the pinned director, or is empty.
	Pinned     string
	Preference Preference
	// DelayedFailback names the director that gets the share when its Config.FailbackDelay is over,
	// or is empty. FailbackDelayLeft is the rest of that delay, if the director is this node.
	DelayedFailback   string
	FailbackDelayLeft time.Duration
	// Lease is the length of the lease in force.
	Lease time.Duration
}

// A MemberInfo is one node as this one sees it.
type MemberInfo struct {
	Node NodeID
	Name string
	// Role is "director" or "witness".
	Role string
	// State is the name of a State, or "unreachable", or "foreign".
	State  string
	Why    string
	Weight int
	// Open is the number of buckets that the node may have open.
	Open int
	// Rest is the number of buckets in which the node serves established flows.
	Rest  int
	Heard bool
	Voter bool
	// Silent is the time since the node's last heartbeat.
	Silent time.Duration
	// FailedTrackers is the number of the node's trackers that fail, up to 7.
	FailedTrackers int
	// Priority includes the weights of the node's trackers, and FailedWeights is its
	// TrackerWeights.Failed, up to 7. Both are 0 unless all directors have priorities.
	Priority, FailedWeights int
	// RefusesBuckets is set if the node is leaving, or a tracker has withdrawn it.
	RefusesBuckets bool
	// Primary is what the node's tracker for the primary has shown, if the node is heard.
	Primary primary.State
	// HasPoorLink is set if the node finds that its own link loses or delays packets.
	HasPoorLink bool
	// Forwarding is what a peer announces.
	Forwarding Forwarding
	// MissesThisNode is set if a peer has confirmed none of this node's heartbeats for a lease, and does not
	// blame its own link. Nothing that this node sends may reach it.
	MissesThisNode bool
	// Resources is a peer's claim on the resources.
	Resources ResourceClaim
	// MACs is what the node's heartbeats announce.
	MACs MACs
	// LAN is the node's report on a split of the clients' LAN.
	LAN LANReport
	// AreFramesMissing is set if a peer's heartbeats arrive, and its frames do not. IsAcrossSplit
	// is set if both nodes moreover find the LAN split. They need Config.HasOwnNetwork.
	AreFramesMissing, IsAcrossSplit bool
	// WasHeardInFrames is set once any heartbeat of a peer has arrived as an Ethernet frame.
	WasHeardInFrames bool
}

// Snapshot returns the Core's state at time now.
func (c *Core) Snapshot(now time.Duration) Snapshot {
	c.now = now
	s := Snapshot{
		State: c.State(), Master: c.Master(), Frozen: c.Frozen(),
		Open: c.holder.Open(), Rest: c.holder.ReadBack().Established, Assigned: c.assignment.ownedBuckets,
		Policy: "lan", Have: 1, Need: 1, N: c.holder.LastSeq(), Stats: c.stats, Overlap: c.reportedOverlap(),
	}
	s.Why, s.Motive = c.explainState()
	s.Epoch, _ = c.currentEpoch()
	s.Lease = c.adaptiveLease.currentLease
	s.Pinned = c.pinnedName()
	s.Preference = c.cfg.Preference
	s.DelayedFailback, s.FailbackDelayLeft = c.delayedFailback()
	if lease := c.holder.Lease(); lease.Seq > 0 && c.holder.HoldsBuckets() {
		s.LeaseLeft = max(0, lease.StartedAt+lease.Length-now)
	}
	s.Members = append(s.Members, MemberInfo{
		Node: c.id, Name: c.cfg.Node, Role: roleName(c.cfg.Witness), State: s.State.String(), Why: s.Why,
		Weight: int(c.cfg.Weight), Open: s.Open.Len(), Rest: s.Rest.Len(),
		Heard: true, Voter: c.isVoter(c.id), MACs: c.cfg.MACs, LAN: c.lanSplit.report,
		FailedTrackers: int(c.countFailedTrackers()), RefusesBuckets: c.refusesBuckets(), HasPoorLink: c.HasPoorLink(),
		Priority: int(c.priorityOf(c.id).value), FailedWeights: int(c.priorityOf(c.id).failedWeights), Primary: c.primaryStateOf(c.id),
	})
	for _, p := range c.peers {
		s.Members = append(s.Members, c.memberInfo(p))
		if p.isHeardDirector() && c.isVerifiedAlive(p) && !c.link.isDeaf() {
			s.Have++
		}
	}
	if c.usesMajorityQuorum() {
		s.Policy = "majority"
		s.Have = c.countVotersInContact()
		s.Need = c.majoritySize()
	}
	return s
}

func roleName(witness bool) string {
	if witness {
		return "witness"
	}
	return "director"
}

func (c *Core) memberInfo(p *peer) MemberInfo {
	m := MemberInfo{
		Node: p.id, Heard: c.isKnownAlive(p), Voter: c.isVoter(p.id),
		Silent: c.now - p.lastHeardAt, Resources: c.resourceClaimOf(p),
	}
	if p.hasHeartbeat {
		m.Name = p.heartbeat.Name
		m.Role = roleName(p.hasFlag(FlagWitness))
		m.Weight = int(p.heartbeat.Weight)
		m.Open = p.heartbeat.Open.Len()
		m.Rest = p.heartbeat.Rest.Len()
		m.MACs = p.heartbeat.MACs
		m.Priority = int(c.priorityOf(p.id).value)
		m.FailedWeights = int(c.priorityOf(p.id).failedWeights)
		m.FailedTrackers = int(p.heartbeat.failedTrackers())
		m.RefusesBuckets = p.hasFlag(FlagGoing)
		m.Primary = c.primaryStateOf(p.id)
		m.HasPoorLink = p.hasPoorLink()
		m.Forwarding = p.heartbeat.forwarding
		m.MissesThisNode = m.Heard && c.isDeafForWholeLease(p) && !p.hasGivenWay() && !c.hasOfferedBuckets(p)
		m.LAN = p.heartbeat.LAN
		m.AreFramesMissing = p.areFramesMissing
		m.WasHeardInFrames = p.lastFrameAt != 0
		m.IsAcrossSplit = c.isAcrossSplit(p)
	}
	m.State, m.Why = c.describePeer(p)
	if isGone := !m.Heard && !p.isForeign(); isGone || c.hasOfferedBuckets(p) {
		m.Open = 0
		m.Rest = 0
	}
	return m
}

// isKnownAlive reports whether p is heard. A node that blames its own link takes no peer for dead, but
// knows nothing about the silent ones either.
func (c *Core) isKnownAlive(p *peer) bool {
	isBehindLostUplink := c.link.hasLostUplink && c.hasLostHostsAlongWith(p)
	return p.isHeard() && !c.link.isDeaf() && !isBehindLostUplink
}

// describePeer returns p's state as this node sees it, and the reason for that state if there
// is one.
func (c *Core) describePeer(p *peer) (state, why string) {
	switch {
	case p.incompatibility == versionMismatch:
		return "foreign", "speaks another version of the protocol; one of the two must be upgraded"
	case p.isForeign():
		return "foreign", "has another share configuration, or other voters; compare [share], quorum and voters"
	case p.hasLeft() && p.hasFlag(FlagAside) && p.hearsNothing():
		return p.heartbeat.State.String(), reasonHearsNobody
	case p.hasLeft() && p.hasFlag(FlagAside):
		return p.heartbeat.State.String(), "was too slow and is on probation, or its interface is unusable"
	case p.hasLeft():
		return Left.String(), ""
	case !c.isKnownAlive(p):
		return "unreachable", "no heartbeat for longer than its lease"
	case c.isReplay(p):
		return "unreachable", "its heartbeats are replayed, or it cannot hear this node"
	case c.isAcrossSplit(p) && p.heartbeat.LAN.IsCutOff:
		state = p.heartbeat.State.String()
		why = "is cut off from the clients' LAN"
	case p.heartbeat.State == Ready && p.hasFlag(FlagIneligible):
		state = Degraded.String()
		why = ReachesLess.String()
	case p.heartbeat.State == Ready && p.hasFlag(FlagDegraded):
		state = Degraded.String()
		why = "says that it is degraded"
	default:
		state = p.heartbeat.State.String()
	}
	switch {
	case c.hasOfferedBuckets(p):
		why = reasonHearsNobody
	case p.hasGivenWay() && why == "":
		why = reasonPoorLink
	// One late heartbeat is enough for isDeaf, and is no fault.
	case c.isDeafForWholeLease(p):
		why = "does not hear this node"
	case p.hasFlag(FlagCut) && why == "":
		why = "does not hear all directors, or is not heard by all"
	case c.now-p.cloneHeardAt < conflictingNodeTimeout:
		why = "another machine uses its name too"
	}
	return state, why
}

// reasonPoorLink explains the state of a director that has given way (rule H10).
const reasonPoorLink = "its link loses or delays packets, so it takes no more clients"

// explainState returns the reason why this node is not ready or lacks its full part of the
// buckets, or "".
func (c *Core) explainState() (why string, motive Motive) {
	switch {
	case c.operator.leaveRequested:
		why = "leaving"
		motive = Leaves
	case c.health.linkDown:
		why = reasonLinkDown
	case c.link.hearsNothing():
		why = reasonHearsNobody
	case c.lanSplit.cutOff.isOn, c.health.missesSharedMACFrames && c.mayBeCutOff():
		why = reasonCutOffFromClients
	case c.health.missesSharedMACFrames:
		why = "hears no frames to the shared MAC while others do: has a switch learned it at another port?"
	case c.state == Fenced:
		why = "closing its buckets: " + c.reporting.fenceReason
		motive = ClosesBuckets
	case c.state == Ready && c.health.noQuorum.isOn:
		why = "hears no majority of the voters, or is not heard by one"
	case c.state == Ready && c.mustGiveWay():
		why = reasonPoorLink
	case c.state == Ready && c.health.missesSomeDirectors.isOn && !c.usesMajorityQuorum():
		why = "does not hear all directors, or is not heard by all: it keeps its share and can take nothing more"
	case c.state == Ready && c.health.fewerPingNodes.isOn:
		why = "reaches fewer ping nodes than others"
	case c.state == Ready && c.isDegraded():
		why = "degraded"
		motive = DeclaredDegraded
	case !c.cfg.Witness && !c.holder.HasOpen() && c.hasPossibleReplay():
		why = "a director is heard but does not answer: the path to it is broken, or its heartbeats are replayed; set cluster.ping to detect replays"
	case c.state != Joining || c.cfg.Witness:
		// The remaining reasons keep a director from joining.
	case c.isOwnNameUsedElsewhere():
		why = "another machine uses this node's name; change cluster.node on one of them"
	case c.now-c.join.addressConflictAt < conflictingNodeTimeout:
		why = "a host that sends no heartbeats serves the share's addresses"
	case c.hasConflictingNode():
		why = "a node with another version or share configuration is heard; make the configurations equal"
	case slices.ContainsFunc(c.peers, c.hasOtherDivision):
		why = reasonOtherDivision
	case c.holder.IsUnknown() || c.holder.IsClosingAll() || c.holder.HoldsBuckets():
		why = "the kernel's table is not known to be closed"
	case c.listeningTime()-c.join.listeningBeganAt <= c.maxLeaseWait, c.mustAwaitLANEvidence():
		why = "listening for others"
	case c.isOnProbation():
		why = "was too slow, and is on probation while others serve"
	case c.join.connections != connectionsSynced:
		why = "waiting for the cluster's connections (syncd, or timing.delay without one)"
	}
	return why, motive
}

// State returns this node's state.
func (c *Core) State() State {
	if c.state == Ready && (c.isDegraded() || c.isIneligible()) {
		return Degraded
	}
	return c.state
}

// Why returns the reason why this node is not ready, or "".
func (c *Core) Why() string {
	why, _ := c.explainState()
	return why
}

// IsMaster reports whether this node is the master.
func (c *Core) IsMaster() bool {
	m := c.chooseMaster(c.chooseCandidates())
	return m != nil && m.Node == c.id
}

// Name returns the name of a node that was heard, or "".
func (c *Core) Name(id NodeID) string {
	if p := c.peer(id); p != nil && p.hasHeartbeat {
		return p.heartbeat.Name
	}
	return ""
}

// Closed reports whether the kernel's table was read back as closed, and no change is
// under way.
func (c *Core) Closed() bool {
	return c.holder.IsKnownClosed() && !c.holder.IsClosingAll()
}

// Draining reports whether the operator has asked this node, with Drain, to hand all its
// buckets to other directors.
func (c *Core) Draining() bool { return c.operator.drainRequested }

// A BucketInfo is a Core's view of one bucket.
type BucketInfo struct {
	// Epoch is the epoch of the current assignment.
	Epoch Epoch
	// Owner is the bucket's owner by the assignment, or is empty.
	Owner string
	// Open lists the directors that admit new flows: one, or none while the bucket moves.
	Open []string
	// Rest lists the directors that serve all established flows: two while the bucket moves.
	Rest []string
}

// Bucket returns the Core's view of bucket b at time now. Buckets count from 0.
func (c *Core) Bucket(now time.Duration, b int) BucketInfo {
	c.now = now
	var info BucketInfo
	info.Epoch, _ = c.currentEpoch()
	if c.assignment.current != nil && b < len(c.assignment.current.Owner) {
		if i := int(c.assignment.current.Owner[b]); i < len(c.assignment.current.Seats) {
			info.Owner = c.nameOf(c.assignment.current.Seats[i].Node)
		}
	}
	if open := c.holder.Open(); open.Has(b) {
		info.Open = append(info.Open, c.cfg.Node)
	}
	if established := c.holder.ReadBack().Established; established.Has(b) {
		info.Rest = append(info.Rest, c.cfg.Node)
	}
	for _, p := range c.peers {
		if !p.isHeard() || !p.hasHeartbeat {
			continue
		}
		if p.heartbeat.Open.Has(b) {
			info.Open = append(info.Open, c.nameOf(p.id))
		}
		if p.heartbeat.Rest.Has(b) {
			info.Rest = append(info.Rest, c.nameOf(p.id))
		}
	}
	return info
}

// A Holding lists the buckets that a director serves, as its own heartbeat states them.
type Holding struct {
	Name string
	// Open are the buckets in which the director may admit new flows.
	Open partition.Set
	// Rest are the buckets in which the director serves established flows.
	Rest partition.Set
}

// AppendHoldings appends this node's Holding, and then that of each heard director. It leaves out
// those that are deaf or have never answered, since no packet may be passed on to them.
func (c *Core) AppendHoldings(all []Holding) []Holding {
	all = append(all, Holding{c.cfg.Node, c.holder.Open(), c.holder.ReadBack().Established})
	for _, p := range c.peers {
		if c.isLiveDirector(p) && c.isVerifiedAlive(p) {
			all = append(all, Holding{p.heartbeat.Name, p.heartbeat.Open, p.heartbeat.Rest})
		}
	}
	return all
}
