package lanwatch

import (
	"encoding/json"
	"maps"
	"net/netip"
	"slices"
	"time"

	"saru/membership"
)

const (
	floodVoteInterval = 250 * time.Millisecond
	// floodAgreementDuration is how long all directors must vote yes before the LAN counts as
	// flooding.
	floodAgreementDuration = 3 * time.Second
	// floodVetoDuration is how long a director votes against flooding after probes failed while
	// flooding was in use. Each failed attempt interrupts clients for some seconds.
	floodVetoDuration = 10 * time.Minute
	// bridgeVoteLifetime applies to a vote with HasTranslatingBridge.
	bridgeVoteLifetime = 24 * time.Hour
	// maxFloodVotes bounds the stored votes. It is twice the cluster's size limit, to leave
	// room for directors that are about to join.
	maxFloodVotes = 2 * membership.MaxNodes
)

// A floodVote is a frame that a director sends to the shared MAC in mode auto. It states
// whether that director receives the votes of all others, which shows that the switches flood.
type floodVote struct {
	ShareID int    `json:"share"`
	From    string `json:"from"`
	// ReceivesAllVotes is not set if the samples of another director are dropped.
	ReceivesAllVotes bool `json:"yes"`
	// WantsSamples means that nothing but missing samples could make the director vote no.
	// Versions up to 0.4.0 never set it.
	WantsSamples bool `json:"wants_samples,omitempty"`
	// AwaitsSamples means that the first sample of another director is yet to arrive.
	AwaitsSamples bool `json:"awaits_samples,omitempty"`
	// FollowsSamples means that the director has just sent its samples.
	FollowsSamples bool `json:"sampled,omitempty"`
	// HasTranslatingBridge makes the vote last for bridgeVoteLifetime, since that host takes
	// flooded packets while its saru is stopped.
	HasTranslatingBridge bool `json:"translates,omitempty"`

	receivedAt time.Duration
	// These records pass from vote to vote, and so expire with the last one.
	ipv4Samples, ipv6Samples sampleRecord
}

// lacksSamples reports whether v is a yes of a version up to 0.4.0.
func (v floodVote) lacksSamples() bool { return v.ReceivesAllVotes && !v.WantsSamples }

// A floodVoteCounter decides from the directors' votes whether the LAN floods. It has no
// sockets and no clock.
type floodVoteCounter struct {
	// voteLifetime is how long a received vote stays valid.
	voteLifetime   time.Duration
	voteByDirector map[string]floodVote
	// voteByEncoding has the votes that were decoded lately. A director keeps sending the same one.
	voteByEncoding map[string]floodVote
	// lastReasonAgainstAt is when findReasonAgainstFlooding last found a reason.
	lastReasonAgainstAt time.Duration
	// vetoUntil is when this director ceases to refuse flooding after failed probes.
	vetoUntil     time.Duration
	isLANFlooding bool
	// obstacle is why this host cannot use flooding although the votes arrive, or "".
	obstacle string
	// sampledVIPs has a virtual address of each family whose samples must arrive.
	sampledVIPs []netip.Addr
	// wantsSamples and awaitsSamples are for this director's vote. Samples are sent only while
	// allWantSamples is set, because a switch that snoops ARP might learn the shared MAC from them.
	wantsSamples, awaitsSamples, allWantSamples bool
}

// decode returns the vote that a frame carries.
func (c *floodVoteCounter) decode(plain []byte) (floodVote, error) {
	if known, is := c.voteByEncoding[string(plain)]; is {
		return known, nil
	}
	var vote floodVote
	if err := json.Unmarshal(plain, &vote); err != nil {
		return floodVote{}, err
	}
	if c.voteByEncoding == nil || len(c.voteByEncoding) >= maxFloodVotes {
		c.voteByEncoding = map[string]floodVote{}
	}
	c.voteByEncoding[string(plain)] = vote
	return vote, nil
}

func (c *floodVoteCounter) add(now time.Duration, b floodVote) {
	last, known := c.voteByDirector[b.From]
	if !known && len(c.voteByDirector) >= maxFloodVotes {
		return
	}
	b.receivedAt = now
	b.ipv4Samples = last.ipv4Samples
	b.ipv6Samples = last.ipv6Samples
	if b.FollowsSamples {
		b.ipv4Samples.missed++
		b.ipv6Samples.missed++
	}
	c.voteByDirector[b.From] = b
}

// countVotes returns this director's vote. It also returns why the LAN does not count as
// flooding, or "". others names the directors that are heard by any path.
func (c *floodVoteCounter) countVotes(now time.Duration, others []string, clientsFail bool) (yes bool, whyNot string) {
	maps.DeleteFunc(c.voteByDirector, func(_ string, b floodVote) bool {
		if b.HasTranslatingBridge {
			return now-b.receivedAt > bridgeVoteLifetime
		}
		return now-b.receivedAt > c.voteLifetime
	})
	if clientsFail && c.isLANFlooding {
		c.vetoUntil = now + floodVetoDuration
	}
	yes, whyNot = c.findReasonAgainstFlooding(now, others, clientsFail)
	// Older directors are left out, since a cluster that floods must go on doing so during an upgrade.
	samplers := slices.DeleteFunc(slices.Clone(others), func(name string) bool { return c.voteByDirector[name].lacksSamples() })
	isAnyUnwilling := slices.ContainsFunc(samplers, func(name string) bool { return !c.voteByDirector[name].WantsSamples })
	c.wantsSamples = yes
	c.allWantSamples = yes && len(samplers) > 0 && !isAnyUnwilling
	whyDropped, isPending := c.findMissingSamples(samplers)
	c.awaitsSamples = isPending
	isAnyAwaiting := isPending || slices.ContainsFunc(others, func(name string) bool { return c.voteByDirector[name].AwaitsSamples })
	switch {
	case !yes:
	case whyDropped != "":
		yes, whyNot = false, whyDropped
	// A director that joins must not end the flooding before its first sample is due.
	case isAnyAwaiting && !c.isLANFlooding && whyNot == "":
		whyNot = reasonFloodingUnconfirmed
	}
	if whyNot != "" {
		c.lastReasonAgainstAt = now
	} else if now-c.lastReasonAgainstAt < floodAgreementDuration {
		whyNot = reasonFloodingUnconfirmed
	}
	c.isLANFlooding = whyNot == ""
	return yes, whyNot
}

const reasonFloodingUnconfirmed = "flooding is on trial"

func (c *floodVoteCounter) findReasonAgainstFlooding(now time.Duration, others []string, clientsFail bool) (yes bool, why string) {
	switch {
	case c.obstacle != "":
		return false, c.obstacle
	case now < c.vetoUntil:
		return false, "clients' probes failed with flooding"
	case clientsFail:
		return false, "clients' probes fail"
	case len(others) == 0:
		return true, "a director cannot try flooding alone"
	}
	for _, name := range slices.Sorted(maps.Keys(c.voteByDirector)) {
		if c.voteByDirector[name].HasTranslatingBridge {
			return false, "the bridge of " + name + " applies NAT rules to the virtual IP"
		}
	}
	for _, name := range others {
		b, came := c.voteByDirector[name]
		if !came {
			return false, "no flooded frames arrive from " + name
		}
		if !b.ReceivesAllVotes {
			why = "flooding does not work for " + name
		}
	}
	return true, why
}
