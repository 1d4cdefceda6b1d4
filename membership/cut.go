package membership

import (
	"slices"

	"saru/partition"
)

// In a cut two directors do not hear each other. Both announce that (FlagCut), and keep their
// buckets. A director that hears all others is the master, if there is one (rule M1). The
// master assigns more buckets only to directors that can gain them (rule M5). Under quorum lan
// such a director needs the grants of all listed nodes (rule H6). Under quorum majority it must
// hear the master.

// isCut reports whether this node announces that it neither leads nor gains buckets (rule M5).
func (c *Core) isCut() bool { return c.health.missesSomeDirectors.isOn || c.mustGiveWay() }

// canGainBuckets reports whether this node could get the votes to open a further bucket, as far as
// cuts decide that.
func (c *Core) canGainBuckets() bool { return c.usesMajorityQuorum() || !c.isCut() }

// hasGivenWay reports whether the sender blames its own link for a lack of contact. The other
// directors then need not announce a cut, which would leave the share without a master.
func (h *Heartbeat) hasGivenWay() bool {
	return h.Flags&FlagCut != 0 && h.moreFlags&moreFlagPoorLink != 0
}

// hasGivenWay reports whether p, which may be nil, is heard and has given way. An unheard peer may
// have recovered or restarted since its last heartbeat.
func (p *peer) hasGivenWay() bool { return p != nil && p.isHeard() && p.heartbeat.hasGivenWay() }

// hasGivenWayToThisNode reports whether p, which may be nil, has given way and knows of this node.
// Otherwise this node still needs its grant.
func (c *Core) hasGivenWayToThisNode(p *peer) bool {
	return p.hasGivenWay() && (c.isListedBy(p) || p.hearsNothing())
}

// willCountAsDeaf reports whether the ping nodes show that p hears nobody, and only a recent leave
// delays that conclusion. The announcement of a cut would outlast the delay.
func (c *Core) willCountAsDeaf(p *peer) bool {
	if c.usesMajorityQuorum() {
		return false
	}
	return len(p.heartbeat.Heard) == 0 && c.pingsShowPeerDeaf(p) && c.leaveExplainsEmptyHeardList(p)
}

// hearsAllDirectors reports whether this node has two-way contact with every director that it
// or a peer hears, except those that have given way.
func (c *Core) hearsAllDirectors() bool {
	for _, p := range c.peers {
		if !c.isLiveDirector(p) || c.hasGivenWayToThisNode(p) || c.willCountAsDeaf(p) {
			continue
		}
		if c.isDeafForWholeLease(p) {
			return false
		}
		for _, e := range p.heartbeat.Heard {
			q := c.peer(e.Node)
			if e.Node == c.id || c.isVoteUnneeded(e) || c.hasGivenWayToThisNode(q) {
				continue
			}
			if q == nil || !q.isHeard() || c.isDeafForWholeLease(q) {
				return false
			}
		}
	}
	return true
}

// chooseMaster returns the most senior director that hears all others, and prefers one of the
// candidates cs (rule M1). If no director hears all, there is no master under quorum lan, where
// nothing could be gained. Under quorum majority the most senior candidate is the master then.
func (c *Core) chooseMaster(cs []candidate) *candidate {
	for i := range cs {
		if !cs[i].missesSomeDirectors {
			return &cs[i]
		}
	}
	if c.master.seniorFullyConnected.Node != 0 {
		return &c.master.seniorFullyConnected
	}
	if c.usesMajorityQuorum() && len(cs) > 0 {
		return &cs[0]
	}
	return nil
}

// isInContact reports whether p is verified, and p and this node hear each other.
func (c *Core) isInContact(p *peer) bool {
	return p.isHeard() && c.isVerifiedAlive(p) && !c.isDeafForWholeLease(p)
}

// hasStrandedBuckets reports whether some bucket is unserved because its assigned director
// does not hear all others, and so cannot get the votes to open it.
func (c *Core) hasStrandedBuckets(cs []candidate) bool {
	s := c.strandedBuckets(cs)
	return !s.Empty()
}

// strandedBuckets returns the unserved buckets whose assigned director cannot get the votes to
// open them. It returns none if all of cs can open further buckets.
func (c *Core) strandedBuckets(cs []candidate) partition.Set {
	canAllGain := !slices.ContainsFunc(cs, func(s candidate) bool { return !s.canGainBuckets })
	if c.usesMajorityQuorum() || c.assignment.current == nil || canAllGain {
		return partition.Set{}
	}
	idle := partition.FullSet(c.cfg.Buckets).Minus(c.holder.Open())
	for _, p := range c.peers {
		if c.isLiveDirector(p) {
			idle = idle.Minus(p.heartbeat.Open)
		}
	}
	for i := range cs {
		if cs[i].canGainBuckets {
			idle = idle.Minus(c.assignment.current.Owned(cs[i].Node, cs[i].Inc))
		}
	}
	return idle
}

// mayGetMoreBuckets reports whether c can get the votes to open further buckets, and no other
// candidate would keep their connections better.
func (c *candidate) mayGetMoreBuckets(cs []candidate) bool {
	if !c.lacksConnections {
		return c.canGainBuckets
	}
	return c.canGainBuckets && !slices.ContainsFunc(cs, func(o candidate) bool {
		isAsFit := o.rank <= c.rank && o.failedTrackers <= c.failedTrackers && o.servesClients()
		return isAsFit && o.canGainBuckets && !o.lacksConnections
	})
}

func allMayGetMoreBuckets(cs []candidate) bool {
	return !slices.ContainsFunc(cs, func(s candidate) bool { return !s.mayGetMoreBuckets(cs) })
}

// redirectToDirectorsThatCanGain corrects the proposed owners, so that buckets move only to
// directors that may get more, in equal parts (rule M5). prev has the previous owners.
func (c *Core) redirectToDirectorsThatCanGain(owners, prev []string, cs []candidate) []string {
	// load counts the buckets of each director that may get more.
	load := map[string]int{}
	for i := range cs {
		if cs[i].mayGetMoreBuckets(cs) && !cs[i].isPassedOver(cs) {
			load[cs[i].Node.String()] = 0
		}
	}
	c.master.isUnevenAfterCut = false
	if len(load) == 0 || allMayGetMoreBuckets(cs) {
		return owners
	}
	for _, o := range owners {
		if _, able := load[o]; able {
			load[o]++
		}
	}
	stranded := c.strandedBuckets(cs)
	for b, o := range owners {
		prevOwner := ""
		if len(prev) == len(owners) {
			prevOwner = prev[b]
		}
		_, able := load[o]
		mayKeepBucket := func(s candidate) bool { return s.Node.String() == prevOwner && !s.isPassedOver(cs) }
		switch {
		case able:
			continue
		case !stranded.Has(b) && o == prevOwner:
			continue
		case !stranded.Has(b) && slices.ContainsFunc(cs, mayKeepBucket):
			owners[b] = prevOwner
		default:
			owners[b] = leastLoadedDirector(load, cs)
			load[owners[b]]++
		}
		c.master.isUnevenAfterCut = true
	}
	return owners
}

// leastLoadedDirector returns the director in load with the fewest buckets. Seniority breaks a
// tie.
func leastLoadedDirector(load map[string]int, cs []candidate) (to string) {
	for i := range cs {
		name := cs[i].Node.String()
		if n, able := load[name]; able && (to == "" || n < load[to]) {
			to = name
		}
	}
	return to
}

// isRebalanceDue reports whether an assignment that a network cut made uneven should be evened
// out again. That is so once all directors have been able to open further buckets for
// Config.Hysteresis.
func (c *Core) isRebalanceDue(cs []candidate) bool {
	if !c.master.isUnevenAfterCut || !allMayGetMoreBuckets(cs) {
		c.master.unevenLastNeededAt = c.now
	}
	return c.master.isUnevenAfterCut && c.now-c.master.unevenLastNeededAt > c.cfg.Hysteresis
}
